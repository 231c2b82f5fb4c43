package watchdog

import (
	"math"
	"net/http"
	"time"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/limiter"
)

// admit passes a request to the handler, or rejects it before the handler has
// received any part of it.
func (w *Watchdog) admit(rw http.ResponseWriter, r *http.Request) {
	if w.health.State() == health.Dead {
		w.rejectFor(rw, r, errHandlerExited)
		return
	}
	ww := w.response(rw)
	arrival := ww.arrival
	if w.cfg.JWTAuth || arrival.IsZero() { // the check of a token may have fetched keys
		arrival = time.Now()
	}
	if w.resources.NeedsSample(arrival, true) {
		httpserver.WillBlock(rw)
		w.resources.sampleNow()
	}
	if isProbe(rw) && w.serveProbe(ww, r, arrival) {
		return
	}
	start := arrival
	err := w.limiter.TryAt(arrival, math.MaxInt)
	if err == limiter.ErrFull && w.cfg.MaxQueue > 0 {
		err = w.waitForSlot(rw, r, arrival)
		start = time.Now()
	}
	if err != nil {
		w.rejectFor(rw, r, err)
		return
	}
	// If the handler starts or sleeps, holdRequest gets the ticket.
	if (w.supervisor == nil || !w.supervisor.Holds()) && !w.tryTicket(ww, r, start) {
		if !w.holdBack(ww, r, arrival) {
			return
		}
		start = time.Now()
	}
	defer func() {
		if ww.lingering != nil {
			ww.releaseLater(func() { w.release(ww, start) })
			return
		}
		ww.end = w.release(ww, start)
	}()
	w.invoke(ww, r, arrival, start)
}

// holdBack waits for a ticket. If r gets none, it frees the slot, rejects r and returns false.
func (w *Watchdog) holdBack(ww *response, r *http.Request, arrival time.Time) bool {
	deadline, _ := w.queueDeadline(r, arrival)
	err := w.waitForTicket(ww, r, deadline)
	w.restartDeadlines(ww, time.Now())
	if err != nil {
		w.resources.leave(ww.takeTicket(), time.Now())
		w.limiter.Release()
		w.rejectFor(ww, r, err)
	}
	return err == nil
}

// release frees the slot of a request that started at start, and returns the time.
func (w *Watchdog) release(ww *response, start time.Time) time.Time {
	now := time.Now()
	duration := min(now.Sub(start), w.room.SinceWait())
	w.requestDuration.observe(duration)
	if w.autoLimit != nil {
		w.autoLimit.Observe(duration)
	}
	w.resources.leave(ww.takeTicket(), now)
	w.limiter.ReleaseAt(now)
	return now
}

// holdSlot keeps the slot of a request until done is closed: its processes still use resources.
func holdSlot(rw http.ResponseWriter, done <-chan struct{}) {
	if ww, ok := rw.(*response); ok {
		ww.lingering = done
	}
}

// releaseLater calls release when the processes of the request have exited.
func (w *response) releaseLater(release func()) {
	go func() {
		<-w.lingering
		release()
	}()
}
