package api

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Health says whether somebody must act on a function. It is zero if not. The dashboard and weir status both show it.
type Health struct {
	// Trouble names in a few words what is most wrong. It is for people, so its words may change.
	Trouble string `json:"trouble,omitempty"`
	// Cause is empty if other parts of the status have it.
	Cause string `json:"cause,omitempty"`
	// Output is the program's last output, if that may explain the trouble.
	Output function.Output `json:"output,omitempty"`

	// reason is the result of Reason.
	reason string
	// needsLastOutput is true if no process has ended, so that the output of those that run may have the cause.
	needsLastOutput bool
}

// Reason says what is wrong, if the summary of the function's scaling may read as healthy. Otherwise it is "".
func (h Health) Reason() string { return h.reason }

// LocalReader is the LogReader of a provider that runs the functions itself, and so knows more about their failures.
type LocalReader interface {
	LastOutput(function.Ref) function.Output
	StackStatus() function.StackStatus
}

// Health judges a function. Only its owner may see the result. Without details, that has no Output.
func (a *API) Health(fn *function.Function, symptoms fleet.Symptoms, details bool) Health {
	h := judgeHealth(fn, symptoms, a.AsyncStatus(fn.Ref), a.invalidSettings(fn), time.Now())
	reader, hasOutput := a.cfg.Logs.(LocalReader)
	switch {
	case !details:
		h.Output = nil
	case h.needsLastOutput && hasOutput:
		h.Output = reader.LastOutput(fn.Ref)
	}
	return h
}

func (a *API) invalidSettings(fn *function.Function) []function.InvalidSetting {
	return slices.Concat(fn.InvalidSettings, a.gateway.Dispatchers().IgnoredDependencies(fn.Ref), a.gateway.UnopenedOwnPort(fn))
}

// judgeHealth has the kinds of trouble in the order of their urgency.
func judgeHealth(fn *function.Function, s fleet.Symptoms, async AsyncStatus, invalid []function.InvalidSetting, now time.Time) Health {
	hasProblem := s.ReplicaProblem != "" && !s.AwaitsNode // the summary has that wait as a problem from its start
	wasKilled := fn.OOMKill.IsRecent(now) && fn.OOMKill.At.After(s.RepairedAt)
	switch version := fn.FailedVersion; {
	case version.NotBuilt:
		return Health{Trouble: "Build failed", Output: version.Output()}
	case fn.Reason == function.ReasonOutOfMemory:
		return Health{Trouble: "Out of memory", Cause: fn.Message}
	case hasProblem && version.Cause != "":
		return Health{Trouble: "New version fails", Output: version.Output(), needsLastOutput: version.Exit == nil && !version.FellBack}
	case s.Fault != nil:
		return Health{Trouble: string(s.Fault.Kind), Cause: s.Fault.Text, reason: s.Fault.Text, Output: s.Fault.Output, needsLastOutput: s.Fault.Output == nil}
	case wasKilled:
		return Health{Trouble: "Out of memory"}
	case async.Retries.Slowed != "":
		return Health{Trouble: "Retries slowed", needsLastOutput: true}
	case s.Failing:
		return Health{Trouble: "Failing", reason: "many of its requests fail", needsLastOutput: true}
	case hasProblem:
		return Health{Trouble: "Needs attention"}
	case s.Overloaded:
		return Health{Trouble: "Overloaded"}
	case async.Calls.Dead > 0:
		return Health{Trouble: async.deadLettersText(), reason: "asynchronous calls have failed for good"}
	case len(invalid) > 0:
		return Health{Trouble: "Invalid setting", reason: invalid[0].Key + " is invalid"}
	}
	return Health{}
}
