package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// requestState is how a request is counted at present.
type requestState int

const (
	stateUncounted requestState = iota
	stateWaitingForSlot
	stateWaitingSlotless  // expected to need no slot
	stateWaitingLongLived // expected to become a LongLivedConnection
	stateRunningInSlot
	stateRunningSlotless
)

func (s requestState) isWaiting() bool {
	return s == stateWaitingForSlot || s == stateWaitingSlotless || s == stateWaitingLongLived
}

// requestCounts has the numbers of one function's requests. The dispatcher's lock guards it.
type requestCounts struct {
	// running requests are at a pod, waiting ones are not: they are queued, or their body is being read.
	// Health checks, light requests and long-lived connections are not load, and are counted separately.
	running, waiting inFlightMeter
	tagged, untagged inFlightMeter // see fleet.Demand
	healthChecks     struct{ running, waiting int }
	light            struct {
		total            uint64 // of requests that have matched light_requests
		running, waiting int
	}
	connections map[*LongLivedConnection]struct{}
	connecting  int // requests that wait to become long-lived; together they add 1 to waiting

	requests                           uint64 // total, without health checks
	lastStart, lastEnd, lastDisconnect time.Time
	lastHandled                        time.Time // the end of the last attempt that a handler received
}

// setState changes the state of a request, and the numbers with it.
func (c *requestCounts) setState(w *Waiter, to requestState, now time.Time) {
	c.add(w, -1, now)
	w.state = to
	c.add(w, 1, now)
}

func (c *requestCounts) add(w *Waiter, n int, now time.Time) {
	switch {
	case w.state == stateUncounted:
	case w.Kind == KindHealthCheck && w.state.isWaiting():
		c.healthChecks.waiting += n
	case w.Kind == KindHealthCheck:
		c.healthChecks.running += n
	case w.state == stateRunningInSlot:
		c.running.add(n, now)
	case w.state == stateRunningSlotless:
		c.light.running += n
	case w.state == stateWaitingForSlot:
		c.waiting.add(n, now)
	case w.state == stateWaitingSlotless:
		c.light.waiting += n
	case w.state == stateWaitingLongLived:
		c.waiting.add(min(1, c.connecting+n)-min(1, c.connecting), now)
		c.connecting += n
	}
	switch s := &w.Session; {
	case !s.Enabled, w.state != stateRunningInSlot && w.state != stateWaitingForSlot:
	case s.Tag != "":
		c.tagged.add(n, now)
	case !s.Opens:
		c.untagged.add(n, now)
	}
}

// waitingRequests returns how many requests wait, without health checks.
func (c *requestCounts) waitingRequests() int {
	return c.waiting.n + c.light.waiting + max(0, c.connecting-1)
}

// waitingWithHealthChecks returns how many requests wait, including health checks.
func (c *requestCounts) waitingWithHealthChecks() int {
	return c.waitingRequests() + c.healthChecks.waiting
}

// inProgress returns the number of requests and long-lived connections, without health checks.
func (c *requestCounts) inProgress() int {
	return c.running.n + c.light.running + c.waitingRequests() + len(c.connections)
}

// addLightRequests reports all light requests as one open request, unless other requests keep the function awake.
func (c *requestCounts) addLightRequests(demand *fleet.Demand) {
	demand.Light = c.light.total
	switch {
	case demand.Running > 0:
	case c.light.running > 0:
		demand.Running, demand.OnlyLight = 1, demand.Waiting == 0
	case c.light.waiting > 0 && demand.Waiting == 0:
		demand.Waiting, demand.OnlyLight = 1, true
	}
}

// inFlightMeter counts requests in progress, and integrates the count over time.
type inFlightMeter struct {
	n        int
	integral float64   // in seconds, until updated
	updated  time.Time // when n changed last
}

func (m *inFlightMeter) add(n int, now time.Time) {
	m.integral, m.updated = m.seconds(now), now
	m.n += n
}

// seconds returns the integral until now.
func (m *inFlightMeter) seconds(now time.Time) float64 {
	if m.n == 0 {
		return m.integral
	}
	return m.integral + float64(m.n)*max(0, now.Sub(m.updated).Seconds())
}

func (m *inFlightMeter) read(now time.Time) fleet.RequestMeter {
	return fleet.RequestMeter{Open: m.n, Seconds: m.seconds(now)}
}
