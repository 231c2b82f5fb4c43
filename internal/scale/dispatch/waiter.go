package dispatch

import (
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/base/waitlist"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// RequestKind says which rules apply to a request. It does not change after Admit.
type RequestKind int

const (
	// KindClient is the ordinary request of a client.
	KindClient RequestKind = iota
	// KindBrowserPage is KindClient, except that Wait returns ErrStarting if the function still starts after startingPageDelay.
	KindBrowserPage
	// KindHealthCheck is a health check or scrape. It takes a slot, but is no demand, wakes nothing, and waits for no start.
	KindHealthCheck
	// KindAsyncCall is an asynchronous call. It gets only slots of this gateway's own share of a pod.
	KindAsyncCall
)

// Waiter is a request that waits for a slot in a pod, and later has it. While the
// request is queued, only the dispatcher may use the fields, otherwise only the
// goroutine of the request.
type Waiter struct {
	// These are set before Admit.

	Kind RequestKind
	// Request says whether it matches a list of light requests, and who has sent it. It may be nil.
	Request interface {
		MatchesLightList(light.List) bool
		FairQueueClient(waitlist.FairQueueKey) waitlist.ClientID
	}
	// Port is the port of the pod that the request is for, 0 for the function's own port.
	Port int
	// Session is zero without weir/sessions.
	Session Session
	// OnPlaced is called with whether the request has a slot, while the dispatcher is locked. It may be nil.
	OnPlaced func(bool)
	// CheckClient ends the request's context after a disconnect that TCP hides. Wait calls it regularly, unless it is nil.
	CheckClient func()

	// Abandoned is set before Release if the client has left before the end of a finite response, and Answered if that
	// response had begun.
	Abandoned, Answered bool
	// LeftDuringStart is set by Wait if the request's context ends while the function has no started pod, or awaits a dependency.
	LeftDuringStart bool
	// Outcome may be set before Release or ConvertToLongLived, which reset it.
	Outcome Outcome

	// ticket is the request's position in the order of arrival.
	ticket  uint64
	arrived time.Time
	hold    time.Duration // the function's hold time at that moment
	// endpoint has the assigned slot; pod and to are those of the endpoint. to is nil if
	// the pod's address is invalid. err is why no slot was assigned.
	endpoint *endpoint
	pod      *fleet.Pod
	to       *Destination
	err      error
	// coldStart: the request arrived when no pod had started, and has had no response.
	coldStart bool
	// waits is valid while the request is not queued; see waitClock.
	waits [numWaitCauses]time.Duration
	// assigned is when the request got its present or last slot.
	assigned time.Time
	// overflowed: the request went to a pod's queue or an ejected pod, because the gateway could not hold it any longer.
	overflowed bool
	// client does not change while the request has a slot; see fair.go.
	client waitlist.ClientID
	// trial: the request has got its present or last slot in an ejected pod.
	trial bool
	// pinned is the only endpoint that the request may use, or nil; see sessions.go. It does not change while the request has a slot.
	pinned *endpoint
	// podTag is the tag of pod.
	podTag string
	// sessionStream: the request counts in podSessions.streams.
	sessionStream bool
	// late: the request counts in fleet.Pod.LateRequests.
	late bool
	// countedIn is fleet.Pod.RequestsBeforeRetired, RequestsAfterRetired, or nil.
	countedIn *atomic.Int32
	// retrying: the request is in WaitForOtherPod.
	retrying bool
	// listed: the request matches the light_requests of a pod; see light.go.
	listed bool
	// willConnect is set by ExpectLongLived, connection by ConvertToLongLived.
	willConnect bool
	connection  *LongLivedConnection

	state requestState             // set by counts.setState
	entry *waitlist.Entry[*Waiter] // nil unless the request is queued
	// ready receives a value when endpoint or err was set.
	ready chan struct{}
}

func (w *Waiter) isClient() bool { return w.Kind == KindClient || w.Kind == KindBrowserPage }

func (w *Waiter) isQueued() bool { return w.entry != nil }

// isBound reports whether the request's session leaves no choice among the pods.
func (w *Waiter) isBound() bool { return w.Session.Enabled && (w.pinned != nil || !w.Session.Opens) }

// mayUse is false if the request belongs to another pod than p, or is the retry of an attempt in p.
func (w *Waiter) mayUse(p *endpoint) bool {
	if w.isBound() {
		return p == w.pinned
	}
	return !w.retrying || keyOf(p.pod) != keyOf(w.pod)
}

func (w *Waiter) notifyHasSlot(placed bool) {
	if w.OnPlaced != nil {
		w.OnPlaced(placed)
	}
}

// HasSlot reports whether the request has a slot, which it must release.
func (w *Waiter) HasSlot() bool { return w.endpoint != nil }

// IsLongLived reports whether the request has become a LongLivedConnection.
func (w *Waiter) IsLongLived() bool { return w.connection != nil }

// Pod returns the pod of the request's present or last slot.
func (w *Waiter) Pod() *fleet.Pod { return w.pod }

// PodTag returns the name by which the clients of sessions know Pod.
func (w *Waiter) PodTag() string { return w.podTag }

// InEjectedPod reports whether Pod was ejected when the request got its slot.
func (w *Waiter) InEjectedPod() bool { return w.trial }

// Destination returns where the request is sent, or nil if the pod's address is invalid.
func (w *Waiter) Destination() *Destination { return w.to }

// Deadline returns when the request stops waiting.
func (w *Waiter) Deadline() time.Time { return w.arrived.Add(w.hold) }
