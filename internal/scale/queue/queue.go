// Package queue processes asynchronous calls. It decides when a call runs, how many run at once, what counts as an
// attempt, when to retry, and what happens to the response. A storage.Store keeps the calls, and a Deliverer sends
// them to functions.
//
// Delivery is at least once: the client gets its acknowledgement after the Store has the call, and the call is removed
// only after its outcome has been stored. A call that expires or is canceled may never run.
//
// The comments use these terms:
//
//   - An instance is one weir process. Several instances can share a Store.
//   - A lane is a queue within the Store. Each function has one, and all callbacks share another.
//   - An item is a call or callback in a lane. It never changes.
//   - A record has the state of a call, and finally its result. It is stored apart from the item.
//   - A delivery leases an item to one instance, which works on it as a job.
//   - An attempt is a delivery that has reached a handler. A rejection before that does not use up an attempt.
//   - A dead letter is a failed call that is kept so that it can be sent again. If there is no space for it, the call is
//     parked: it stays in its lane, and does not run again.
//   - Space is on the store's disk, and room is in weir's own memory. The number of calls that may start is an allowance.
//
// To follow a call through the code, read Queue.Submit, worker.run, functionQueue.allowance, job.deliver, decide and
// job.storeOutcome.
package queue

import (
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Deliverer delivers calls to functions. It is implemented by the gateway.
type Deliverer interface {
	// HasAsyncQuota reports whether any slot of the function's pods belongs to this instance. While no
	// pod has started, one instance has a share, and its first call wakes the function.
	HasAsyncQuota(e *fleet.Entry) bool
	// Deliver sends a request like that of a client: it wakes the function, and waits for a free
	// slot. RequestURI has the raw path and query. At most limit bytes of the response's body are
	// returned. Deliver calls setHasSlot with true before it sends the request, and with false if a pod
	// has rejected it and it waits for another slot. setHasSlot must not call Deliver.
	Deliver(e *fleet.Entry, r *http.Request, limit int64, setHasSlot func(bool)) Response
}

// Response is the result of one delivery.
type Response struct {
	// Began is true if a handler may have started the call. Otherwise the delivery was no attempt.
	Began bool
	// These are the function's response. If Reason is set, the function has not responded, and they
	// are weir's own response.
	Status int
	Header http.Header
	Body   []byte
	// Size is the length of the complete body; Body may have only its beginning.
	Size   int64
	Reason string
	// Failure is zero unless fwatchdog has reported one.
	Failure contract.Failure
	// FailedLate is true if the process has failed after its response had begun. Status is then that of Failure.
	FailedLate bool
	// Requeue is true if the call was not sent, and another instance may have a free slot for it.
	Requeue bool
	// Pod is the UID of the pod of the last attempt.
	Pod string
	// PodWasOOMKilled is true if that pod was known to have run out of memory under calls before.
	PodWasOOMKilled bool
	// StoppingPod names the pod of the last attempt if its provider was stopping it by then, and is otherwise "". A pod that
	// is restarted or evicted for its own faults does not count, because the call may be their cause.
	StoppingPod string
	// Refused is true if a pod has rejected the call (429 or 503 of fwatchdog), also if another one
	// has accepted it.
	Refused bool
	Took    time.Duration
}

// bodySize returns the length of the complete body.
func (a *Response) bodySize() int64 { return max(a.Size, int64(len(a.Body))) }
