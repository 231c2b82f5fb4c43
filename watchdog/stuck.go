package watchdog

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/httpserver"
)

// liveHandler serves /_/health.
func (p *probeEndpoints) liveHandler() http.Handler {
	live := p.health.Live(p.stuckReason)
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		p.lock.setHealthCheckHeader(rw, r)
		if r.Header.Get(contract.HeaderProbe) == contract.ProbeStarted {
			if reason := p.lock.failure(); reason != "" {
				http.Error(rw, reason, http.StatusServiceUnavailable)
				return
			}
		}
		if p.cfg.StuckTimeout > 0 {
			httpserver.MarkBlocking(rw) // for a measurement
		}
		live.ServeHTTP(rw, r)
	})
}

// stuckReason returns why /_/health fails, or "" if it does not.
func (p *probeEndpoints) stuckReason() string {
	timeout := p.cfg.StuckTimeout
	if timeout <= 0 {
		return ""
	}
	if p.hangs() {
		return fmt.Sprintf("stuck: clients leave without a response, and the handler has answered nothing for %s", timeout)
	}
	if p.allRequestsTimedOutFor(timeout) {
		return fmt.Sprintf("stuck: requests time out, and the handler has answered none for %s", timeout)
	}
	// With at most one request in flight, the cause is a leak and not the load. Only a restart releases the resource.
	p.resources.SampleIfStale()
	if kind, since, ok := p.resources.Tripped(); ok && min(time.Since(since), time.Since(p.resources.LastConcurrentAt())) >= timeout {
		return fmt.Sprintf("stuck: %s threshold exceeded for %s with at most one request in flight", kind, timeout)
	}
	return ""
}

// allRequestsTimedOutFor reports whether requests have only timed out for that long.
func (p *probeEndpoints) allRequestsTimedOutFor(timeout time.Duration) bool {
	n, first, last := p.unanswered.Count()
	// One timeout may be the fault of its request, unless no other can get a slot.
	s := p.admission.Stats()
	enough := n > 1 || n == 1 && s.Full() && s.LastStart.Before(first)
	return enough && last.Sub(first) >= timeout && !p.supervisor.IsAsleep()
}

// A client that leaves without a response may have met a hang, or may have ended a long poll. To tell them apart, fwatchdog
// then sends the server a request of its own. The server hangs if it responds to nothing for stuck_timeout. It may be busy
// instead while it sends a stream, or while a client still waits for a request that is older than the check.

const (
	// hangChecksPerTimeout limits the checks of a healthy server. It delays the verdict by that part of stuck_timeout at most.
	hangChecksPerTimeout = 4
	// minHangCheckTimeout lets a healthy server respond, however short stuck_timeout is.
	minHangCheckTimeout = time.Second
	// loadingTimeFactor multiplies stuck_timeout for a server that has never responded. Many open their port before they load a model.
	loadingTimeFactor = 10
)

// hangCheck is the state of these checks.
type hangCheck struct {
	target  *url.URL
	run     checkRunner
	running atomic.Bool
	// failedFor is the first of the departures after which the server has been silent for stuck_timeout.
	failedFor atomic.Pointer[time.Time]
}

// hangCheckPath returns what the check requests, or "" if there is no check. A server with a time limit and without
// ready_path is judged by its timeouts alone: it is often a function, which does its work at every path.
//
// No client can reach the server's own /_/health, so it is no long poll and has no side effects. A 404 is a response too.
func (c *Config) hangCheckPath() string {
	if c.StuckTimeout <= 0 || c.Mode != ModeHTTP {
		return ""
	}
	if t := c.timeouts(); t.HandlerTimeout() > 0 {
		return c.ReadyPath
	}
	return cmp.Or(c.ReadyPath, contract.HealthPath)
}

// watchDepartures has the departures recorded if a probe needs them.
func (p *probeEndpoints) watchDepartures(run checkRunner) {
	if path := p.cfg.hangCheckPath(); path != "" {
		p.hang.target, _ = parseReadyPath(path)
		p.hang.run = run
		p.unanswered.Departures.Notify = p.startHangCheck
	} else if p.cfg.ReadyPath != "" {
		p.unanswered.Departures.Notify = func() {}
	}
}

// startHangCheck checks the server in the background until no departure is left, unless that is already being done.
func (p *probeEndpoints) startHangCheck() {
	first, _ := p.unanswered.Departures.Times()
	if first.IsZero() || p.health.State() >= health.Draining || p.hang.running.Swap(true) {
		return
	}
	go func() {
		p.checkForHang(first)
		time.Sleep(p.hangCheckPause())
		p.hang.running.Store(false)
		p.startHangCheck()
	}()
}

func (p *probeEndpoints) hangCheckTimeout() time.Duration {
	return max(p.cfg.StuckTimeout, minHangCheckTimeout)
}

func (p *probeEndpoints) hangCheckPause() time.Duration {
	return p.hangCheckTimeout() / hangChecksPerTimeout
}

// checkForHang returns when the silence that the departure at first has shown is over, or fwatchdog stops.
func (p *probeEndpoints) checkForHang(first time.Time) {
	began := time.Now()
	p.unanswered.Departures.MarkAwaited()
	for p.isSilentSince(first) && p.health.State() < health.Draining {
		if !p.hangCheckTimesOut() {
			p.unanswered.Departures.Reset()
			return
		}
		if time.Since(began) >= p.cfg.StuckTimeout { // a full backlog ends a check sooner
			p.hang.failedFor.Store(&first)
		}
		time.Sleep(p.hangCheckPause())
	}
}

func (p *probeEndpoints) hangCheckTimesOut() bool {
	if !p.supervisor.BeginProbe() { // it sleeps
		return false
	}
	defer p.supervisor.EndProbe()
	var w checkRecorder
	_, timedOut := sendCheck(func(rw http.ResponseWriter, r *http.Request) error {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		w = checkRecorder{ResponseWriter: rw, end: cancel}
		return p.hang.run(&w, r.WithContext(ctx))
	}, p.hang.target, p.hangCheckTimeout())
	if w.responded {
		p.unanswered.Departures.RecordOutput()
		return false
	}
	// Without ready_path, the check may have met a long poll at every path, which a healthy server ends when its client leaves.
	mayPoll := w.reacted && p.cfg.ReadyPath == ""
	return timedOut && !mayPoll
}

// checkRecorder ends a check as soon as its response begins, which may be endless. It is a call.ReactionWatcher.
type checkRecorder struct {
	http.ResponseWriter
	end                context.CancelFunc
	responded, reacted bool
}

func (r *checkRecorder) WriteHeader(int) {
	r.responded = true
	r.end()
}

func (r *checkRecorder) SetReacted(reacted bool) { r.reacted = reacted }

// Unwrap is for http.ResponseController.
func (r *checkRecorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// isSilentSince reports whether the server has not responded since the departure at that time.
func (p *probeEndpoints) isSilentSince(departure time.Time) bool {
	first, _ := p.unanswered.Departures.Times()
	return first.Equal(departure)
}

// hangs returns the verdict of the checks.
func (p *probeEndpoints) hangs() bool {
	departures := &p.unanswered.Departures
	first := p.hang.failedFor.Load()
	if first == nil || !p.isSilentSince(*first) || departures.AnyMarkedIsAwaited() || p.supervisor.IsAsleep() {
		return false
	}
	if output := departures.LastOutput(); output != nil {
		return time.Since(*output) >= p.hangCheckTimeout()
	}
	return time.Since(*first)/loadingTimeFactor >= p.cfg.StuckTimeout
}
