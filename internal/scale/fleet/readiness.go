package fleet

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// A pod gets requests only while the application's own checks pass. As long as the provider has not seen
// the checks pass, the Prober runs them itself, because the kubelet runs them only every few seconds.

// readinessRecheckInterval is how often checks that have passed are repeated, until the provider agrees.
const readinessRecheckInterval = time.Second

// readinessCheckState is the result of a pod's pending checks. Pod.mu guards it.
type readinessCheckState struct {
	passedAt time.Time // zero unless they pass
	err      error     // why they do not pass
	timeouts int       // consecutive
	// cancel ends the checks in progress, whose result is then discarded.
	cancel context.CancelFunc
}

// isAppReady reports whether the application is ready in a pod of this kind. p.mu is locked.
func (p *Pod) isAppReady(kind PodKind) bool {
	info, passed := p.Info(), !p.checks.passedAt.IsZero()
	if kind == KindWatchdog {
		return info.Checks == nil || passed && info.Checks.Awaited == ""
	}
	return info.Ready || wasReadyOnUnreachableNode(info) || ownChecksDecideReadiness(info) && (passed || len(info.Checks.Pending) == 0)
}

// wasReadyOnUnreachableNode reports whether a pod was ready when its node became unreachable. Only probes can tell whether it still serves.
func wasReadyOnUnreachableNode(info *function.Pod) bool {
	return info.UnreachableNode != "" && !info.Pending && info.Checks == nil
}

// ownChecksDecideReadiness reports whether a pod without fwatchdog can be ready before the provider says so.
func ownChecksDecideReadiness(info *function.Pod) bool {
	return info.Checks != nil && info.Checks.Sufficient
}

// markUnreachableIfNotReady takes a pod whose application is not ready out of service. One with ConditionFailed stays, so that clients learn
// the reason. p.mu is locked.
func (p *Pod) markUnreachableIfNotReady(s *PodStatus) {
	if s.State == PodStarted && s.Condition != ConditionFailed && !p.isAppReady(s.Kind) {
		*s = unreachableStatus(*s)
	}
}

// replaceInfo stores info, and reports whether it has other checks. Their result remains valid if none
// was added. p.mu is locked.
func (p *Pod) replaceInfo(info *function.Pod) (checksChanged bool) {
	var before, after function.ReadinessChecks
	if old := p.info.Swap(info); old.Checks != nil {
		before = *old.Checks
	}
	if info.Checks != nil {
		after = *info.Checks
	}
	if slices.Equal(before.Pending, after.Pending) {
		return before.Awaited != after.Awaited || before.Sufficient != after.Sufficient
	}
	if p.checks.cancel != nil {
		p.checks.cancel()
	}
	added := slices.ContainsFunc(after.Pending, func(c function.ReadinessCheck) bool { return !slices.Contains(before.Pending, c) })
	if added || len(after.Pending) == 0 {
		p.checks = readinessCheckState{}
	}
	return true
}

// needsChecks reports whether a pod's state depends on its checks after the probe out.
func needsChecks(checks *function.ReadinessChecks, out probeResult) bool {
	switch {
	case checks == nil || checks.Awaited != "" || out.outcome == outcomeLocalError || out.outcome == outcomeUnreachable:
		return false
	case out.response.watchdog:
		return watchdogStatus(out.response).State == PodStarted
	case out.response.badGateway(): // the sidecar of a service mesh may pass any TCP check
		return checks.Sufficient && slices.ContainsFunc(checks.Pending, func(c function.ReadinessCheck) bool { return c.Scheme != "" })
	}
	return checks.Sufficient
}

// runReadinessChecks makes a pod's pending checks if they are needed and due. It reports whether they have begun to pass.
func (pr *Prober) runReadinessChecks(ctx context.Context, p *Pod, out probeResult) (newlyPassing bool) {
	p.mu.Lock()
	info, s := p.Info(), &p.checks
	if !needsChecks(info.Checks, out) || p.Status().State == PodStarted && time.Since(s.passedAt) < readinessRecheckInterval/2 {
		p.mu.Unlock()
		return false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.cancel = cancel
	pending := info.Checks.Pending
	if !s.passedAt.IsZero() && (out.outcome == outcomeSkipped || out.outcome == outcomeNoResponse) { // a TCP check is a connection without a login, too
		pending = slices.DeleteFunc(slices.Clone(pending), func(c function.ReadinessCheck) bool { return c.Scheme == "" })
	}
	p.mu.Unlock()

	err := runChecks(ctx, info.Addr, pending, pr.Timeout)

	p.mu.Lock()
	defer p.mu.Unlock()
	if ctx.Err() != nil || isLocalError(err) {
		return false
	}
	passedBefore := !s.passedAt.IsZero()
	switch {
	case err == nil:
		*s = readinessCheckState{passedAt: time.Now()}
		return !passedBefore
	case isTimeout(err):
		s.timeouts++
		if passedBefore && s.timeouts < maxProbeFailures {
			return false
		}
	default:
		s.timeouts = 0
	}
	s.passedAt, s.err = time.Time{}, err
	return false
}

// runChecks returns the first failure. limit applies to all checks together.
func runChecks(ctx context.Context, addr string, checks []function.ReadinessCheck, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	ip, _, _ := net.SplitHostPort(addr) // if it is invalid, the checks fail
	for _, c := range checks {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		err := runReadinessCheck(ctx, ip, c)
		cancel()
		if err != nil {
			return fmt.Errorf("%s fails: %.200w", c.Name, err)
		}
	}
	return nil
}

// lastChecksTimedOut reports whether the last checks ended with a timeout.
func (p *Pod) lastChecksTimedOut() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.checks.timeouts > 0
}

// readinessProblem returns which check keeps the pod from starting, or "".
func (p *Pod) readinessProblem() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch checks := p.Info().Checks; {
	case checks != nil && checks.Awaited != "":
		return checks.Awaited + " has not passed"
	case p.checks.err != nil:
		return p.checks.err.Error()
	}
	return ""
}
