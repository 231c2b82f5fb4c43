package gateway

import (
	"math"
	"math/rand/v2"
	"net"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/fleet"
	"github.com/weir-run/weir/internal/function"
	"github.com/weir-run/weir/internal/proxy"
)

const (
	// Pods that run at most packLimit requests at once are filled one after the
	// other, so that the others stay idle and can be removed.
	packLimit = 3

	// When a pod reports room again after a rejection, it does not get all waiting
	// requests at once, because other gateways also send some. First it gets one
	// request more than it had. That number doubles after each rampStep, and the
	// limit ends after rampSteps of them.
	rampStep  = 20 * time.Millisecond
	rampSteps = 12

	// A pod that reports that it is full still gets one request after fullRetry, and
	// then after twice as long each time, up to fullRetryMax. The report is a sample,
	// which may miss a slot that is free only briefly.
	fullRetry    = 50 * time.Millisecond
	fullRetryMax = 800 * time.Millisecond
)

// endpoints are the pods of a function, as destinations of this gateway.
type endpoints struct {
	pods []*fleet.Pod // the list that all was built from
	all  []*endpoint
	next int // where the round robin continues

	// Set by selectEndpoint: whether a pod has started, and when a pod that rejected a
	// request may have a higher limit.
	anyStarted   bool
	recheckAfter time.Duration
}

// endpoint is one pod, and what this gateway sends to it.
type endpoint struct {
	pod *fleet.Pod
	// main is the function's port, others are the ports that a ServicePort names. They are nil
	// before the first request.
	main   *destination
	others map[int]*destination
	// removed: the pod is no longer one of the function's.
	removed bool

	running           meter
	handled, rejected uint64 // attempts

	// After a rejection the pod is limited: to base requests while it is full, to one
	// more from nextAttempt on, and to more and more after it has reported room at
	// roomSince. rejections counts consecutive rejections.
	limited, full          bool
	base, rejections       int
	nextAttempt, roomSince time.Time
}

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
			p = &endpoint{}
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
	// fwatchdog's (120 s), so that no request is sent on a connection that the
	// pod is closing.
	idleTimeout = 60 * time.Second
	// dialTimeout limits connecting to a pod. The address of a lost node does
	// not refuse connections, it does not respond at all.
	dialTimeout = 2 * time.Second
	// unacknowledgedTimeout is when a connection counts as broken because the
	// pod's node acknowledges nothing.
	unacknowledgedTimeout = 30 * time.Second
)

// destination is one port of a pod.
type destination struct {
	addr  string // host:port
	proxy *proxy.Proxy
}

func newDestination(addr string) *destination {
	to, err := proxy.New("http://" + addr)
	if err != nil {
		return nil
	}
	to.IdleTimeout, to.DialTimeout, to.UnacknowledgedTimeout = idleTimeout, dialTimeout, unacknowledgedTimeout
	return &destination{addr: addr, proxy: to}
}

// destination returns a port of the pod, 0 for that of the function, or nil if the pod's address is
// invalid.
func (p *endpoint) destination(port int) *destination {
	addr := p.pod.Info().Addr
	if port == 0 {
		if p.main == nil {
			p.main = newDestination(addr)
		}
		return p.main
	}
	if p.others[port] == nil {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			return nil
		}
		if p.others == nil {
			p.others = map[int]*destination{}
		}
		p.others[port] = newDestination(net.JoinHostPort(host, strconv.Itoa(port)))
	}
	return p.others[port]
}

// stopReuse closes the connections to the pod, those with a request once it has finished.
func (p *endpoint) stopReuse() {
	if p.main != nil {
		p.main.proxy.StopReuse()
	}
	for _, to := range p.others {
		if to != nil {
			to.proxy.StopReuse()
		}
	}
}

// closeConnections closes the connections to a removed pod, those with a request
// once it has finished.
func (p *endpoint) closeConnections() {
	p.stopReuse()
	if p.running.n == 0 {
		p.main, p.others = nil, nil
	}
}

// recordResult updates the endpoint after an attempt. The caller holds the lock, so
// that goroutines that MarkFull notifies see the new limit.
func (p *endpoint) recordResult(result attemptResult, now time.Time) {
	switch result {
	case resultHandled:
		p.handled++
		p.rejections = 0
	case resultBroken:
		p.handled++
		if p.pod.Status().Kind == fleet.Watchdog {
			p.pod.MarkUnreachable()
		}
	case resultUnreachable:
		p.pod.MarkUnreachable()
	case resultDraining:
		p.rejected++
		p.pod.MarkStopping()
	case resultRejected:
		p.rejected++
		p.pod.MarkFull()
		p.limited, p.full, p.base = true, true, p.running.n
		p.postponeAttempt(now)
		p.rejections++
	}
}

// postponeAttempt sets when a full pod gets its next request.
func (p *endpoint) postponeAttempt(now time.Time) {
	p.nextAttempt = now.Add(min(fullRetry<<min(p.rejections, 10), fullRetryMax))
}

// addRequest counts a request that is sent to the pod.
func (p *endpoint) addRequest(now time.Time) {
	if p.full && p.running.n >= p.base {
		p.base = p.running.n + 1
		p.postponeAttempt(now)
	}
	p.running.add(1, now)
}

// limitAfterRejection returns how many requests the pod may have at once after it
// rejected one. hasRoom is what the pod reports.
func (p *endpoint) limitAfterRejection(hasRoom bool, now time.Time) int {
	if !p.limited {
		return math.MaxInt
	}
	if p.full {
		if !hasRoom && now.Before(p.nextAttempt) {
			return p.base
		}
		if !hasRoom {
			return p.base + 1
		}
		p.full, p.roomSince = false, now
	}
	// now may be before roomSince: goroutines read the clock before they get the
	// dispatcher's lock.
	steps := max(0, int(now.Sub(p.roomSince)/rampStep))
	if steps >= rampSteps {
		p.limited = false
		return math.MaxInt
	}
	return p.base + 1<<steps
}

// criteria are the facts by which an endpoint is chosen.
type criteria struct {
	spec           *function.Spec
	rank, gateways int
	now            time.Time
	// async: the request is an asynchronous call, which may take only slots of
	// this gateway's own share.
	async bool
}

func (d *dispatcher) criteria(e *fleet.Entry, now time.Time) criteria {
	rank, gateways := d.g.cfg.Share()
	gateways = max(1, gateways)
	return criteria{spec: &e.Function().Spec, rank: min(max(0, rank), gateways-1), gateways: gateways, now: now}
}

// limits returns how many requests of this gateway a pod runs at once, and how
// many it accepts, including those that it queues. 0 is no limit.
func (c *criteria) limits(p *endpoint) (running, accepted int) {
	status := p.pod.Status()
	if status.Kind != fleet.Watchdog {
		limit := p.pod.Limit()
		if limit <= 0 {
			return 0, 0
		}
		// A rejection by another program looks like a response, so the shares must not
		// exceed its limit, unless there are more gateways than slots.
		running = max(1, c.exactShare(p, limit))
		return running, running
	}
	if status.MaxInflight <= 0 {
		return 0, 0
	}
	return roundedShare(status.MaxInflight, c.gateways), roundedShare(status.MaxInflight+max(0, status.MaxQueue), c.gateways)
}

// roundedShare returns one gateway's share of a limit. It is rounded up, so that
// each gateway can use each pod; a fwatchdog rejects what exceeds its limit.
func roundedShare(limit, gateways int) int {
	return (limit + gateways - 1) / gateways
}

// availability is whether a pod can take one more request.
type availability int

const (
	unavailable availability = iota
	wouldQueue               // the request would wait in the pod, or the pod reports that it is full
	available                // the request would run at once
)

func (ps *endpoints) availability(p *endpoint, c *criteria) availability {
	if p.pod.State() != fleet.Started {
		return unavailable
	}
	status, n := p.pod.Status(), p.running.n
	if status.LacksResources {
		return unavailable
	}
	limit := ps.limitOf(p, status.HasRoom, c.now)
	if c.async {
		if n < min(limit, c.ownShare(p)) {
			return available
		}
		return unavailable
	}
	running, accepted := c.limits(p)
	switch {
	case n >= limit, accepted > 0 && n >= accepted:
		return unavailable
	case !status.HasRoom, running > 0 && n >= running:
		return wouldQueue
	}
	return available
}

// limitOf returns the pod's limitAfterRejection. It reduces recheckAfter to the time
// after which the limit may rise.
func (ps *endpoints) limitOf(p *endpoint, hasRoom bool, now time.Time) int {
	limit := p.limitAfterRejection(hasRoom, now)
	switch {
	case p.limited && !p.full:
		ps.recheckAfter = min(ps.recheckAfter, rampStep)
	case p.limited && p.running.n >= limit:
		ps.recheckAfter = min(ps.recheckAfter, p.nextAttempt.Sub(now))
	}
	return limit
}

// selectEndpoint returns the endpoint for one more request, or nil if there is none:
//   - without a limit on the pods, the less loaded of two random ones,
//   - with a limit up to packLimit, the first with a free slot,
//   - otherwise the next one with a free slot, in turn.
//
// If no slot is free, a client's request may wait in a pod; an asynchronous call
// may not.
func (d *dispatcher) selectEndpoint(e *fleet.Entry, now time.Time, async bool) *endpoint {
	ps := &d.endpoints
	ps.update(e)
	ps.recheckAfter = recheckInterval
	first := ps.firstStarted()
	if ps.anyStarted = first != nil; !ps.anyStarted {
		d.dependencies.reset()
		return nil
	}
	if !d.dependencies.ready(d, e) {
		return nil
	}
	c := d.criteria(e, now)
	c.async = async
	switch running, _ := c.limits(first); {
	case running == 0:
		if p := ps.lessLoadedOfTwo(&c); p != nil {
			return p
		}
		return ps.firstFree(&c, 0)
	case running <= packLimit:
		return ps.firstFree(&c, 0)
	}
	return ps.firstFree(&c, ps.next%len(ps.all))
}

// firstStarted returns the first started endpoint, or nil.
func (ps *endpoints) firstStarted() *endpoint {
	for _, p := range ps.all {
		if p.pod.State() == fleet.Started {
			return p
		}
	}
	return nil
}

// lessLoadedOfTwo compares two random endpoints. It returns nil if neither has a
// free slot, or if there is only one.
func (ps *endpoints) lessLoadedOfTwo(c *criteria) *endpoint {
	n := len(ps.all)
	if n == 1 {
		return nil
	}
	i := rand.IntN(n)
	p := ps.all[i]
	q := ps.all[(i+1+rand.IntN(n-1))%n]
	if q.running.n < p.running.n {
		p, q = q, p
	}
	if ps.availability(p, c) == available {
		return p
	}
	if ps.availability(q, c) == available {
		return q
	}
	return nil
}

// firstFree returns the first endpoint with a free slot, starting at the given index. If
// there is none, it returns the least loaded one in which the request could wait, or nil.
func (ps *endpoints) firstFree(c *criteria, start int) *endpoint {
	var fallback *endpoint
	for i := range ps.all {
		at := start + i
		if at >= len(ps.all) {
			at -= len(ps.all)
		}
		p := ps.all[at]
		switch ps.availability(p, c) {
		case available:
			ps.next = at + 1
			return p
		case wouldQueue:
			if fallback == nil || p.running.n < fallback.running.n {
				fallback = p
			}
		}
	}
	return fallback
}
