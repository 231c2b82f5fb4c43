package api

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/gateway"
)

const (
	// maxEventStreams limits the event streams that are open at once.
	maxEventStreams = 256
	// minEventInterval is the minimum time between two events of a stream.
	minEventInterval = 500 * time.Millisecond
	// keepAliveInterval is how often a comment is written to a stream without events.
	// Proxies close idle connections, and only a write detects a client that is gone.
	keepAliveInterval = 15 * time.Second
	// drainCheckInterval is how often a stream without events checks whether the
	// gateway is draining.
	drainCheckInterval = time.Second
	// streamWriteTimeout limits one write to a slow client.
	streamWriteTimeout = 10 * time.Second
)

// statusFeed creates the events of the status streams that show the same functions. An event contains the
// state of all these functions, and is created once for all streams.
type statusFeed struct {
	api    *API
	scope  Scope
	caller function.Caller

	mu sync.Mutex
	// event is the last event, built when it was created. changed is closed when
	// the fleet has changed since.
	event   []byte
	built   time.Time
	changed <-chan struct{}
}

// streamSlots has one element for each open stream. Its capacity limits them.
type streamSlots chan struct{}

// acquire writes an error and returns false if too many streams are open.
func (s streamSlots) acquire(w http.ResponseWriter) (acquired bool) {
	select {
	case s <- struct{}{}:
		return true
	default:
		w.Header().Set("Retry-After", "10")
		gateway.WriteText(w, http.StatusServiceUnavailable, fmt.Sprintf("too many streams are open (%d)", cap(s)))
		return false
	}
}

func (s streamSlots) release() { <-s }

// serveStatusStream writes the state of all functions as server-sent events: one at once,
// and one after each change.
func (a *API) serveStatusStream(w http.ResponseWriter, r *request) {
	if !a.isFleetSynced() {
		writeNotSyncedError(w)
		return
	}
	if !a.eventSlots.acquire(w) {
		return
	}
	defer a.eventSlots.release()
	h := w.Header()
	h.Set("Content-Type", "text/event-stream")
	h.Set("Cache-Control", "no-cache")
	h.Set("X-Accel-Buffering", "no")
	w.WriteHeader(http.StatusOK)
	if r.Method == http.MethodHead {
		return
	}
	a.feedFor(r.scope, a.callerOf(r.Request)).streamEvents(r.Context(), newEventWriter(w))
}

// audience stands for the callers without a valid key or the password who see the same functions.
type audience struct {
	page       pageLimit
	isStranger bool
}

// feedFor returns the shared feed of a caller's audience, or one of its own if it has a valid key or the password.
func (a *API) feedFor(scope Scope, caller function.Caller) *statusFeed {
	isKnown := scope.IsOwner() || caller.HasPassword()
	for e := range a.FunctionsIn(scope) {
		isKnown = isKnown || e.Function().Spec.Access.Knows(caller)
	}
	if isKnown {
		return &statusFeed{api: a, scope: scope, caller: caller}
	}
	feed := &statusFeed{api: a, scope: scope}
	if caller.IsStranger() {
		feed.caller = function.Caller{function.CallerIsStranger}
	}
	shared, _ := a.feeds.LoadOrStore(audience{page: scope.page, isStranger: caller.IsStranger()}, feed)
	return shared.(*statusFeed)
}

// streamEvents writes events until ctx is canceled, the gateway drains or closes, or
// the client stops reading.
func (f *statusFeed) streamEvents(ctx context.Context, to eventWriter) {
	defer to.clearDeadline()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(f.api.closed, cancel)()
	var last []byte
	for {
		event, changed := f.currentEvent()
		if !bytes.Equal(event, last) {
			if to.send(event) != nil {
				return
			}
			last = event
		}
		if !f.awaitChange(ctx, to, changed) || wait.Sleep(ctx, minEventInterval) != nil {
			return
		}
	}
}

// awaitChange waits until changed is closed, and writes comments to keep the
// connection alive. It returns false if the stream must end. When the gateway
// drains, clients reconnect to another one.
func (f *statusFeed) awaitChange(ctx context.Context, to eventWriter, changed <-chan struct{}) (keepOpen bool) {
	ticker := time.NewTicker(drainCheckInterval)
	defer ticker.Stop()
	silent := time.Duration(0)
	for {
		select {
		case <-ctx.Done():
			return false
		case <-changed:
			return !f.api.gateway.Draining()
		case <-ticker.C:
		}
		if f.api.gateway.Draining() {
			return false
		}
		silent += drainCheckInterval
		if silent < keepAliveInterval {
			continue
		}
		silent = 0
		if to.send([]byte(": keep-alive\n\n")) != nil {
			return false
		}
	}
}

// currentEvent returns the current event, at most minEventInterval old, and a channel
// that is closed when it is out of date.
func (f *statusFeed) currentEvent() (event []byte, changed <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	changed = f.api.cfg.Fleet.Changed()
	if f.event != nil && (f.changed == changed || time.Since(f.built) < minEventInterval) {
		return f.event, f.changed
	}
	text, err := json.Marshal(map[string]any{"Functions": f.api.readinessOfAll(f.scope, f.caller)})
	if err != nil {
		panic("api: encode the status of functions: " + err.Error())
	}
	f.event, f.changed, f.built = fmt.Appendf(nil, "event: state\ndata: %s\n\n", text), changed, time.Now()
	return f.event, f.changed
}

// eventWriter writes events to one client.
type eventWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
}

func newEventWriter(w http.ResponseWriter) eventWriter {
	return eventWriter{w, http.NewResponseController(w)}
}

func (ew eventWriter) send(event []byte) error {
	_ = ew.control.SetWriteDeadline(time.Now().Add(streamWriteTimeout)) // not supported by all ResponseWriters
	if _, err := ew.w.Write(event); err != nil {
		return err
	}
	return ew.control.Flush()
}

// clearDeadline is needed because the connection may have another request.
func (ew eventWriter) clearDeadline() { _ = ew.control.SetWriteDeadline(time.Time{}) }
