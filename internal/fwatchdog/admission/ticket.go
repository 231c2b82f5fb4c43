package admission

import (
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/base/waitlist"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/internal/http/proxy"
)

// A Ticket is the state of one request. The caller provides it, so that a request that does not wait allocates nothing.
type Ticket struct {
	// Class becomes ClassRegular in Admit if the slots of the class are taken.
	Class RequestClass
	// Start is when the request was admitted.
	Arrival, Start time.Time
	// Timeout is the client's X-Timeout, and AsyncTime the limit of an asynchronous call. Admit sets them; 0 means none.
	Timeout, AsyncTime time.Duration
	// The caller sets these before Release: a time limit has ended the request, or the handler has failed it with 500 or more.
	TimedOut, Failed bool
	// The caller sets these too: the client has left before the response, or the connection to the handler has broken.
	Unanswered, Interrupted bool
	Waits                   WaitTimes

	longLived, abandoned bool

	// While the request is in the list, Controller.mu guards these.
	request *http.Request
	body    *guard.CountingBody
	client  waitlist.ClientID
	hasSlot bool
	guard   *guard.Ticket
	job     CountedRequest
}

func (t *Ticket) begin(r *http.Request) {
	t.request, t.Timeout, t.AsyncTime = r, headerDuration(r, contract.HeaderTimeout), headerDuration(r, contract.HeaderAsyncTimeout)
	if r.ContentLength > 0 || r.ContentLength < 0 && !grpccall.IsGRPC(r) { // gRPC never tells a length, and limits its messages
		t.body = guard.WrapLargeBody(r)
	}
}

// guardRequest describes the request. queues means that the user has set max_queue.
func (t *Ticket) guardRequest(queues bool) guard.Request {
	r := t.request
	return guard.Request{
		Method: r.Method, Path: r.URL.Path, CallID: r.Header[contract.HeaderCallID], Length: r.ContentLength, Body: t.body,
		Queues: queues, Light: t.Class == ClassLight, Stream: t.asksForStream(),
	}
}

// asksForStream recognizes the requests for a WebSocket or an endless event stream.
func (t *Ticket) asksForStream() bool {
	r := t.request
	return proxy.IsUpgrade(r) || light.IsSubscription(r)
}

func (t *Ticket) endCountedRequest() {
	if t.job != nil {
		t.job.End(t.abandoned)
		t.job = nil
	}
}

// maxHeaderDuration keeps sums of durations from overflowing.
const maxHeaderDuration = 100 * 365 * 24 * time.Hour

// headerDuration returns 0 if the header is missing or invalid.
func headerDuration(r *http.Request, name string) time.Duration {
	values := r.Header[name]
	if len(values) == 0 {
		return 0
	}
	d, _ := time.ParseDuration(values[0])
	return min(max(0, d), maxHeaderDuration)
}
