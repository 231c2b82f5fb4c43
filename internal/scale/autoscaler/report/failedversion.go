package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// The cause of a failed version must fit into a row of a table, and its details into a few lines. Both count characters.
const maxCauseLength, maxDetailsLength = 60, 600

// failedVersionProblem is only for the summary, because the provider logs the failure and sends its Event.
func failedVersionProblem(entry *fleet.Entry) []replicaProblem {
	if entry == nil {
		return nil
	}
	fn := entry.Function()
	v := fn.FailedVersion
	if v == (function.FailedVersion{}) || fn.Spec.Stopped {
		return nil
	}
	serves := func(outdated bool) bool {
		return slices.ContainsFunc(entry.Pods(), func(p *fleet.Pod) bool {
			info := p.Info()
			return info.Outdated == outdated && info.Reason == "" && p.State() == fleet.PodStarted && p.Status().Condition != fleet.ConditionFailed
		})
	}
	verb, result := "start", "no replica serves"
	if v.NotBuilt {
		verb = "build"
	}
	switch {
	case serves(false): // the Fleet may know that before the provider
		return nil
	case v.FellBack && fn.Replicas == 0:
		result = "the last working one starts with the next request"
	case v.FellBack && serves(true):
		result = "the last working one serves"
	case v.FellBack:
		result = "the last working one starts again"
	case serves(true):
		result = "the old one serves"
	case v.NotBuilt && fn.Replicas == 0:
		result = "the old one is scaled to zero"
	}
	state := fmt.Sprintf("does not %s (%s)", verb, excerpt(v.Cause, maxCauseLength))
	if v.Cause == function.ReasonUnschedulable {
		state = "waits for a node"
	}
	text := v.Remedy
	if !v.NotBuilt { // the status has the output of a build in a place of its own
		text = strings.TrimSuffix(excerpt(v.Details, maxDetailsLength), ".") + ". " + text
	}
	return []replicaProblem{{
		label:    "New version",
		headline: "the new version " + state + "; " + result,
		text:     text,
	}}
}

// withUntriedVersion is for a rollout at zero, which succeeds without a pod. weir revives no old version there, because the
// data may have moved on.
func withUntriedVersion(m policy.Summary, fn *function.Function) policy.Summary {
	if fn.UndoUntried != "" && !fn.Spec.Stopped {
		m.Headline += "; this version has never started"
		m.Add("New version", "No pod has become ready since it was deployed. Try it with weir wake "+fn.Ref.String()+" --wait, or go back with "+fn.UndoUntried+".")
	}
	return m
}

// excerpt returns text from outside as one line without secrets. A long text loses its middle, because compilers begin
// with the cause, and interpreters end with it.
func excerpt(text string, limit int) string {
	var lines []string
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 0 {
			lines = append(lines, mask.Secrets(strings.Join(words, " ")))
		}
	}
	all := []rune(strings.Join(lines, " | "))
	if len(all) <= limit {
		return string(all)
	}
	return string(all[:limit/2]) + " … " + string(all[len(all)-limit/2:])
}
