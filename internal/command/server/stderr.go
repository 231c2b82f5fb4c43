package server

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/openfaas/faas-provider/logs"
	"golang.org/x/time/rate"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/api"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// These keep a failing batch from loading the API server.
	stderrReadsPerSecond, stderrReadBurst = 5, 20
	stderrForbiddenPause                  = time.Minute
	// A line is looked for among the last stderrLogLines, and awaited for stderrReadTimeout.
	stderrLogLines    = 1000
	stderrReadTimeout = 2 * time.Second
)

// stderrReader reads the standard error of failed calls from the logs of pods; see contract.Failure.
type stderrReader struct {
	logs        api.LogReader
	limiter     *rate.Limiter
	forbiddenAt atomic.Int64 // in Unix seconds
}

func newStderrReader(logs api.LogReader) *stderrReader {
	return &stderrReader{logs: logs, limiter: rate.NewLimiter(stderrReadsPerSecond, stderrReadBurst)}
}

// read is queue.Config.ReadStderr. If it cannot get the text, it says where that is.
func (s *stderrReader) read(ctx context.Context, e *fleet.Entry, uid, logID string) (stderr string) {
	pods, ref := e.Pods(), e.Function().Ref
	i := slices.IndexFunc(pods, func(p *fleet.Pod) bool { return p.Info().UID == uid })
	if i < 0 {
		return ""
	}
	request := logs.Request{Name: ref.Name, Namespace: ref.Namespace, Instance: pods[i].Info().Name, Tail: stderrLogLines, Follow: true}
	stderr = "(not read: look for " + logID + " in the log of the pod " + request.Instance + ")"
	if !s.isForbidden() && s.limiter.Allow() {
		ctx, cancel := context.WithTimeout(ctx, stderrReadTimeout)
		defer cancel()
		err := s.logs.Logs(ctx, request, func(m logs.Message) error {
			text, found := stderrInLogLine(m.Text, logID)
			if !found {
				return nil
			}
			stderr = text
			return io.EOF
		})
		if !errors.Is(err, function.ErrForbidden) {
			return stderr
		}
		s.forbiddenAt.Store(time.Now().Unix())
	}
	if s.isForbidden() {
		stderr += " To let weir read it, set logs.enabled=true in its chart."
	}
	return stderr
}

func (s *stderrReader) isForbidden() bool {
	return time.Since(time.Unix(s.forbiddenAt.Load(), 0)) < stderrForbiddenPause
}

func stderrInLogLine(line, logID string) (stderr string, found bool) {
	if !strings.Contains(line, logID) {
		return "", false
	}
	entry := struct{ Msg string }{line}
	_ = json.Unmarshal([]byte(line), &entry) // with log_format=json
	_, quoted, found := strings.Cut(entry.Msg, logID+contract.StderrLogText)
	if text, err := strconv.Unquote(quoted); err == nil {
		return text, found
	}
	return quoted, found // the log has masked or cut it
}
