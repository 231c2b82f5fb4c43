package queue

import (
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// stderrOf returns an excerpt of a failed attempt's standard error, or "". It is cleaned here too, because a pod may send anything.
func (q *Queue) stderrOf(e *fleet.Entry, a *Response) string {
	text := string(a.Failure.Stderr)
	if a.Failure.LogID != "" && q.cfg.ReadStderr != nil {
		text = q.cfg.ReadStderr(q.runCtx, e, a.Pod, a.Failure.LogID)
	}
	if text == "" {
		return ""
	}
	return mask.Output(text, contract.MaxStderr)
}
