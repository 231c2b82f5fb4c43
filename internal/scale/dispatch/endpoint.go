package dispatch

import (
	"math"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// When a pod reports a free slot after a rejection, it does not get all waiting
	// requests at once, because other gateways also send some. First it gets one
	// request more than it had. That number doubles after each rampUpInterval, and the
	// limit ends after rampUpSteps of them.
	rampUpInterval = 20 * time.Millisecond
	rampUpSteps    = 12

	// A pod that reports that it is full still gets one request after fullPodRetryDelay, and
	// then after twice as long each time, up to maxFullPodRetryDelay. The report is a sample,
	// which may miss a slot that is free only briefly.
	fullPodRetryDelay    = 50 * time.Millisecond
	maxFullPodRetryDelay = 800 * time.Millisecond
)

// endpoints are the pods of a function, as destinations of this gateway. The type chooses the pod for a request.
// The dispatcher's lock guards it.
type endpoints struct {
	share        func() (rank, gateways int) // Config.Share
	dependencies *dependencyTracker          // requests get no pod until these have started

	pods []*fleet.Pod // the list that all was built from
	all  []*endpoint
	next int // where the round robin continues

	health healthTotals

	// Set by choose: whether a pod has started, and when a pod that rejected a
	// request may have a higher limit.
	anyStarted   bool
	recheckAfter time.Duration
}

// endpoint is one pod, and what this gateway sends to it.
type endpoint struct {
	pod *fleet.Pod
	// main is the function's port, others are the ports that a ServicePort names. They are nil
	// before the first request.
	main   *Destination
	others map[int]*Destination
	// removed: the pod is no longer one of the function's.
	removed bool

	running           inFlightMeter // without health checks
	healthChecks      int           // running ones
	calls             int           // how many of running are asynchronous calls
	handled, rejected uint64        // attempts

	light    lightRequests
	offer    gatewaySlotOffer
	health   podHealth
	sessions podSessions

	// After a rejection the pod is limited: to base requests while it is full, to one
	// more from nextAttempt on, and to more and more after it has reported a free slot at
	// freeSince. rejections counts consecutive rejections.
	limited, full          bool
	base, rejections       int
	nextAttempt, freeSince time.Time
	// atLimit: the pod does not report whether it has a free slot, and counts as full until a request ends.
	atLimit bool

	limitChecked time.Time // by refreshLimit
}

// load returns how many slots of the pod are taken.
func (p *endpoint) load() int { return p.running.n + p.healthChecks }

type endpointKey struct{ uid, addr string }

func keyOf(p *fleet.Pod) endpointKey {
	info := p.Info()
	return endpointKey{info.UID, info.Addr}
}

// update replaces the endpoints by those of the function's current pods. If the
// function was deleted, it keeps them, because they may have requests and the function
// may be created again.
func (ps *endpoints) update(e *fleet.Entry) {
	pods := e.Pods()
	if sameSlice(pods, ps.pods) || e.Deleted() {
		return
	}
	before := make(map[endpointKey]*endpoint, len(ps.all))
	for _, p := range ps.all {
		before[keyOf(p.pod)] = p
	}
	ps.pods = pods
	ps.all = make([]*endpoint, 0, len(pods))
	for _, pod := range pods {
		key := keyOf(pod)
		p := before[key]
		if p == nil {
			p = &endpoint{sessions: podSessions{tag: tagOf(pod)}}
		} else {
			delete(before, key)
		}
		p.pod = pod
		ps.all = append(ps.all, p)
	}
	for _, p := range before {
		p.removed = true
		p.closeConnections()
	}
}

// sameSlice reports whether a and b are the same slice. That suffices to notice
// a change, because a Fleet never modifies a list that it returned.
func sameSlice(a, b []*fleet.Pod) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0])
}

const (
	// idleTimeout closes unused connections to a pod. It is shorter than
	// that of any fwatchdog (120 s in older ones), so that no request is sent on a connection that the
	// pod is closing.
	idleTimeout = 60 * time.Second
	// DialTimeout limits connecting to a pod. The address of a lost node does
	// not refuse connections, it does not respond at all.
	DialTimeout = 2 * time.Second
	// unacknowledgedTimeout is when a connection counts as broken because the
	// pod's node acknowledges nothing.
	unacknowledgedTimeout = 30 * time.Second
)

// Destination is one port of a pod.
type Destination struct {
	Addr  string // host:port
	Proxy *proxy.Proxy
}

func newDestination(addr string, connections *atomic.Uint64) *Destination {
	to, err := proxy.New("http://" + addr)
	if err != nil {
		return nil
	}
	to.IdleTimeout, to.DialTimeout, to.UnacknowledgedTimeout = idleTimeout, DialTimeout, unacknowledgedTimeout
	to.OnConnect = func() { connections.Add(1) }
	return &Destination{Addr: addr, Proxy: to}
}

// destination returns a port of the pod, 0 for that of the function, or nil if the pod's address is
// invalid. New connections to it are counted in connections.
func (p *endpoint) destination(port int, connections *atomic.Uint64) *Destination {
	addr := p.pod.Info().Addr
	if port == 0 {
		if p.main == nil {
			p.main = newDestination(addr, connections)
		}
		return p.main
	}
	if p.others[port] == nil {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			return nil
		}
		if p.others == nil {
			p.others = map[int]*Destination{}
		}
		p.others[port] = newDestination(net.JoinHostPort(host, strconv.Itoa(port)), connections)
	}
	return p.others[port]
}

// stopConnectionReuse closes the connections to the pod, those with a request once it has finished.
func (p *endpoint) stopConnectionReuse() {
	if p.main != nil {
		p.main.Proxy.StopReuse()
	}
	for _, to := range p.others {
		if to != nil {
			to.Proxy.StopReuse()
		}
	}
}

// closeConnections closes the connections to a removed pod, those with a request
// once it has finished.
func (p *endpoint) closeConnections() {
	p.stopConnectionReuse()
	if p.load() == 0 {
		p.main, p.others = nil, nil
	}
}

// recordResult updates the endpoint after an attempt. The caller holds the lock, so
// that goroutines that MarkFull notifies see the new limit.
func (p *endpoint) recordResult(result AttemptResult, now time.Time) {
	switch result {
	case ResultHandled:
		p.rejections, p.atLimit = 0, false
		p.pod.RecheckIfFull()
	case ResultConnectionBroken:
		if p.pod.Status().Kind == fleet.KindWatchdog {
			p.pod.MarkUnreachable()
		}
	case ResultUnreachable:
		p.pod.MarkUnreachable()
	case ResultRestarting:
		p.pod.MarkRestarting()
	case ResultDraining:
		p.rejected++
		p.pod.MarkStopping()
	case ResultRejected, ResultAtLimit:
		p.rejected++
		p.atLimit = result == ResultAtLimit
		if !p.atLimit {
			p.pod.MarkFull()
		}
		p.limited, p.full, p.base = true, true, p.load()
		p.postponeAttempt(now)
		p.rejections++
	}
}

// postponeAttempt sets when a full pod gets its next request.
func (p *endpoint) postponeAttempt(now time.Time) {
	p.nextAttempt = now.Add(min(fullPodRetryDelay<<min(p.rejections, 10), maxFullPodRetryDelay))
}

// addRequest counts a request that is sent to the pod.
func (p *endpoint) addRequest(w *Waiter, now time.Time) {
	if p.full && p.load() >= p.base {
		p.base = p.load() + 1
		p.postponeAttempt(now)
	}
	p.addInFlight(w, 1, now)
}

// addInFlight counts a request that starts (1) or ends (-1).
func (p *endpoint) addInFlight(w *Waiter, n int, now time.Time) {
	switch {
	case w.state == stateRunningSlotless && w.Kind == KindHealthCheck:
		p.light.healthChecks += n
	case w.state == stateRunningSlotless:
		p.light.running += n
		p.running.add(0, now) // so that reports include the pod
	case w.Kind == KindHealthCheck:
		p.healthChecks += n
	default:
		p.running.add(n, now)
	}
	if w.Session.Enabled {
		p.sessions.count(w, n, now)
	}
	if w.Kind == KindAsyncCall {
		p.calls += n
		p.pod.Calls.Store(int32(p.calls))
	} else if n > 0 {
		w.late = p.calls > 0 && w.state == stateRunningInSlot && p.pod.Info().Retired
	}
	if w.late {
		p.pod.LateRequests.Add(int32(n))
	}
	switch {
	case n < 0, !w.isClient():
		w.countIn(nil)
	case p.pod.Info().Retired:
		w.countIn(&p.pod.RequestsAfterRetired)
	default:
		w.countIn(&p.pod.RequestsBeforeRetired)
	}
}

// MarkStream is called when the response is a stream, for which a retired pod does not wait. Only the request's goroutine may call it.
func (w *Waiter) MarkStream() {
	w.countIn(nil)
	if w.late {
		w.late = false
		w.pod.LateRequests.Add(-1)
	}
}

// countIn moves the request to a counter, or with nil out of its present one.
func (w *Waiter) countIn(counter *atomic.Int32) {
	if w.countedIn != nil {
		w.countedIn.Add(-1)
	}
	if counter != nil {
		counter.Add(1)
	}
	w.countedIn = counter
}

// release ends an attempt in the pod.
func (p *endpoint) release(w *Waiter, result AttemptResult, now time.Time) {
	p.addInFlight(w, -1, now)
	isLight := w.state == stateRunningSlotless
	if isLight && (result == ResultRejected || result == ResultAtLimit) {
		p.light.pausedUntil = now.Add(lightRejectionBackoff)
	}
	if !isLight || result != ResultHandled { // the success of a light request does not show that a slot is free
		p.recordResult(result, now)
	}
	if p.removed {
		p.closeConnections()
	}
}

// limitAfterRejection returns how many requests the pod may have at once after it
// rejected one. hasFreeSlot is what the pod reports.
func (p *endpoint) limitAfterRejection(hasFreeSlot bool, now time.Time) (maxInFlight int) {
	if !p.limited {
		return math.MaxInt
	}
	if p.full {
		hasFreeSlot = hasFreeSlot && !p.atLimit
		if !hasFreeSlot && now.Before(p.nextAttempt) {
			return p.base
		}
		if !hasFreeSlot {
			return p.base + 1
		}
		p.full, p.freeSince = false, now
	}
	// now may be before freeSince: goroutines read the clock before they get the
	// dispatcher's lock.
	steps := max(0, int(now.Sub(p.freeSince)/rampUpInterval))
	if steps >= rampUpSteps {
		p.limited = false
		return math.MaxInt
	}
	return p.base + 1<<steps
}
