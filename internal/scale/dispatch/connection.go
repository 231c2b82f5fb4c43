package dispatch

import (
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// halfClosedTimeout is how long a client that has closed its sending side may wait for a response, as for the
// observer. The client may have gone, and some servers never close their side.
const halfClosedTimeout = 10 * time.Minute

// LongLivedConnection is a connection, such as a WebSocket, that stays open to a pod with an observer. The observer
// ignores weir's addresses, so its rules are applied here: data is activity, and the connection keeps the pod running
// while its client waits for a response. The connection has no slot and does not count as load, because its client may
// only seem to wait.
type LongLivedConnection struct {
	endpoint *endpoint

	mu                      sync.Mutex // guards the fields below
	active                  time.Time  // the last data
	clientSentLast          bool
	clientClosed, podClosed bool
}

// ExpectLongLived is called for a waiting request that is expected to become a LongLivedConnection. All such requests
// count as one waiting request: they start a pod, but do not show how many are needed.
func (d *Dispatcher) ExpectLongLived(w *Waiter) {
	d.mu.Lock()
	defer d.mu.Unlock()
	w.willConnect = true
	d.startWaiting(w, time.Now())
}

// ConvertToLongLived exchanges the slot of a request for a LongLivedConnection, which Release ends. That applies only to a
// client's request to a pod with an observer. Otherwise it returns nil, and the request keeps its slot.
func (d *Dispatcher) ConvertToLongLived(w *Waiter) *LongLivedConnection {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	d.recordOutcome(w, w.endpoint, now) // the end of the connection may be hours away
	if w.pod.Info().Observer == nil || !w.isClient() {
		if w.Session.Enabled && w.state == stateRunningInSlot {
			w.sessionStream = true
			w.endpoint.sessions.streams++
		}
		return nil
	}
	c := &LongLivedConnection{endpoint: w.endpoint, active: now}
	d.releaseLocked(w, ResultHandled, now)
	if w.Session.Enabled {
		c.endpoint.sessions.count(w, 1, now)
	}
	w.connection, d.counts.connections[c] = c, struct{}{}
	return c
}

// disconnect ends a long-lived connection. The end counts as activity only if the connection has kept the pod running.
func (c *requestCounts) disconnect(conn *LongLivedConnection, e *fleet.Entry, now time.Time) {
	active, _ := conn.lastActivity(e, now)
	c.lastEnd, c.lastDisconnect = order.Latest(c.lastEnd, active), now
	delete(c.connections, conn)
}

// RecordData records data from one side.
func (c *LongLivedConnection) RecordData(byClient bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.active, c.clientSentLast = time.Now(), byClient
}

// RecordHalfClose records that one side sends nothing more.
func (c *LongLivedConnection) RecordHalfClose(byClient bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clientClosed, c.podClosed = c.clientClosed || byClient, c.podClosed || !byClient
}

// lastActivity returns the last activity, which is now if the connection keeps its pod.
func (c *LongLivedConnection) lastActivity(e *fleet.Entry, now time.Time) (active time.Time, keeps bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	keeps = c.clientSentLast || e.Function().Spec.BusyWhileConnected
	if c.clientClosed {
		keeps = c.clientSentLast && now.Sub(c.active) < halfClosedTimeout
	}
	if keeps && !c.podClosed && !c.endpoint.removed {
		return now, true
	}
	return c.active, false
}

// addConnections adds the long-lived connections to demand, whose Pods must be set already.
func (c *requestCounts) addConnections(demand *fleet.Demand, e *fleet.Entry, now time.Time) {
	for conn := range c.connections {
		active, keeps := conn.lastActivity(e, now)
		demand.LastEnd = order.Latest(demand.LastEnd, active)
		if keeps {
			name := conn.endpoint.pod.Info().Name
			pod := demand.Pods[name]
			pod.Connections++
			demand.Pods[name], demand.Running = pod, max(1, demand.Running)
		}
	}
}
