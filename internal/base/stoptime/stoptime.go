// Package stoptime decides when each step of a stop happens. docs/reference/http.md shows the result as a table.
//
// A platform kills a container some seconds after its stop signal, and a server may need them to save its data. So requests
// delay the server's signal only for a part of that time, and streams are closed soon afterwards, because many servers wait
// for their connections before they save. Under docker stop, the port closes after 1 s, the server has its signal after 5 s
// at the latest, and its streams end after 7 s.
package stoptime

import (
	"cmp"
	"math"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

const (
	// goodbyeTime is how long a server has after its signal to end its streams itself.
	goodbyeTime = 2 * time.Second
	// patience is how long a response that may be endless can keep others waiting. Most pages need less.
	patience = 3 * time.Second
	// orphanTime replaces shutdown_timeout for WeirKilled.
	orphanTime = 5 * time.Second
)

// Never is the time of a step that is left out.
const Never time.Duration = math.MaxInt64

// An Occasion says why a local weir stops a replica. It is the Text of contract.ControlStop.
type Occasion string

const (
	// Routine is every stop for which nobody waits, such as that of an idle replica.
	Routine Occasion = ""
	// Reload replaces or removes a replica, and requests do not wait for that.
	Reload Occasion = "reload"
	// Handover replaces the only copy of a server. New requests wait until it has ended.
	Handover Occasion = "handover"
	// WeirStops is weir's own stop, for which a person or systemd waits.
	WeirStops Occasion = "weirStops"
	// WeirKilled leaves requests without their clients, and the next weir waits until the replica has ended.
	WeirKilled Occasion = "weirKilled"
	// ContainerStops is weir's own stop as the first process of a container.
	ContainerStops Occasion = "containerStops"
)

// Facts are what a Timeline depends on. Their times, like those of the Timeline, count from the beginning of the stop.
type Facts struct {
	Platform Platform
	Occasion Occasion
	// SignalBy is the EarlySignal of weir's own timeline, for ContainerStops.
	SignalBy time.Duration

	// The settings of these names.
	HealthcheckInterval, ShutdownTimeout, KillGrace time.Duration
	// These say which of them the user has set. TimeoutSet is also true for a limit on the total time of a request.
	HealthcheckSet, ShutdownTimeoutSet, KillGraceSet, TimeoutSet bool
	// Server is false for a process per request, and for a handler without a process.
	Server bool

	// CallRuns means that the handler has an asynchronous call. GracePeriod is that of the pod, if a call has told it.
	CallRuns    bool
	GracePeriod time.Duration

	// Signaled is when the handler has got its signal, and Closed when its last connection has ended. They are 0 until then.
	Signaled, Closed time.Duration
}

// A Timeline has the steps of a stop. The handler gets its signal as soon as only streams are left.
type Timeline struct {
	ClosePort time.Duration
	// After these times, a GET, or a gRPC call whose response has begun, counts as an endless stream.
	AwaitGETs, AwaitGRPC time.Duration
	// EarlySignal is the latest time for the signal to a server that handles it. Any other has nothing to save, and would only
	// cut its requests, so it gets the signal at Signal.
	EarlySignal, Signal time.Duration
	// From CloseStreams on, streams are closed as soon as no other request runs.
	CloseStreams time.Duration
	CloseAll     time.Duration
	Kill         time.Duration
}

// Plan returns the timeline. Call it again when a fact has changed.
func Plan(f Facts) Timeline {
	t := Timeline{ClosePort: f.HealthcheckInterval, Signal: f.HealthcheckInterval + f.ShutdownTimeout}
	if forCalls, limit := f.CallTime(); f.CallRuns && limit == contract.DrainLimitGracePeriod {
		t.Signal = forCalls
	}
	if f.Occasion == WeirKilled {
		t.Signal = min(t.Signal, t.ClosePort+orphanTime)
	}
	t.EarlySignal = t.Signal
	if deadline, ok := f.signalDeadline(); ok {
		t.EarlySignal = min(deadline, t.Signal)
	}

	t.AwaitGETs = Never
	t.AwaitGRPC = Never
	switch f.Occasion {
	case Handover:
		t.AwaitGETs = patience
		t.AwaitGRPC = patience
	case WeirStops:
		t.AwaitGRPC = patience
	}

	signaled := cmp.Or(f.Signaled, t.EarlySignal)
	switch f.Occasion {
	case Reload, Handover, WeirStops, WeirKilled:
		t.CloseStreams = signaled + goodbyeTime
	default: // an earlier end would cut streams that are about to finish
		t.CloseStreams = max(signaled, t.EarlySignal) + goodbyeTime
	}

	if signaled >= t.Signal { // the time of the requests is over, but the handler may still end them properly
		t.CloseAll = signaled + f.KillGrace
		t.Kill = t.CloseAll
		return t
	}
	t.CloseAll = max(t.Signal, t.CloseStreams)
	graceBegins := cmp.Or(f.Closed, t.CloseAll)
	if f.Server && !f.KillGraceSet { // it also gets the time that requests have left
		graceBegins = max(graceBegins, t.Signal)
	}
	t.Kill = graceBegins + f.KillGrace
	return t
}

// signalDeadline returns when a server needs its signal, because the platform will kill it. There is none if the platform
// may be assumed to wait: who sets a timeout has allowed for it, and a pod's grace period is meant for its calls.
func (f Facts) signalDeadline() (deadline time.Duration, ok bool) {
	switch {
	case f.TimeoutSet:
		return 0, false
	case f.Occasion == ContainerStops:
		return f.SignalBy, true
	case f.Platform == Local, f.Platform == Pod && f.CallRuns:
		return 0, false
	case f.HealthcheckSet:
		return f.HealthcheckInterval + f.Platform.signal, true
	}
	return f.Platform.signal, true
}

// CallTime returns how long asynchronous calls may run, and which of the contract's drain limits says so. They may take much
// longer than requests, so they get the pod's grace period, except for the time that the handler needs to save its data.
// There is no limit if the grace period is unknown and shutdown_timeout is unset; calls are then like other requests.
func (f Facts) CallTime() (_ time.Duration, limit string) {
	forRequests := f.HealthcheckInterval + f.ShutdownTimeout
	// A kill_grace that does not fit into the grace period must not take all of it from the calls.
	forCalls := max(f.GracePeriod-f.KillGrace, min(f.GracePeriod/2, forRequests))
	requestsFit := f.GracePeriod == 0 || forRequests <= forCalls
	switch {
	case f.ShutdownTimeoutSet && requestsFit:
		return forRequests, contract.DrainLimitShutdownTimeout
	case f.GracePeriod == 0:
		return forRequests, ""
	}
	return forCalls, contract.DrainLimitGracePeriod
}
