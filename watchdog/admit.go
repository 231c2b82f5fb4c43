package watchdog

import (
	"cmp"
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/overload"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/limiter"
)

func (w *Watchdog) newAdmission() *admission.Controller {
	c, t := &w.cfg, &w.timeouts
	timeout := func(name string, d time.Duration) admission.Timeout {
		return admission.Timeout{Name: contract.Name(name), Value: d}
	}
	a := admission.New(admission.Config{
		MaxInflight: c.MaxInflight, MaxQueue: c.MaxQueue, ReadyQueue: c.ReadyQueue, Auto: c.AutoInflight, Forks: c.forks(), QueueTimeout: c.QueueTimeout,
		StartTimeout:      timeout(cmp.Or(t.silence.name, "exec_timeout"), cmp.Or(t.exec, t.silence.value)),
		AsyncStartTimeout: timeout("exec_timeout", t.exec),
		ProbeStartTimeout: admission.Timeout{Name: "the probe's timeout", Value: c.readyPathTimeout()},
		ReadTimeout:       t.read, WriteTimeout: t.serverWrite(),
	}, w.resources.Guard)
	a.OnOverload = func() { w.log.warnf("%s", overload.Message) }
	if c.logsDebug() {
		a.OnLimit = func(c limiter.Change) {
			w.log.printf("max_inflight: %d, was %d: %s; %.1f in flight on average, mean duration %s", c.To, c.From, c.Cause, c.InFlight, c.Duration.Round(time.Microsecond))
		}
	}
	return a
}

// admit passes a request to the handler, or rejects it before the handler has received any part of it.
func (w *Watchdog) admit(rw http.ResponseWriter, r *http.Request) {
	ww := w.response(rw)
	t := &ww.ticket
	t.Arrival = ww.arrival
	if w.cfg.JWTAuth || t.Arrival.IsZero() { // the check of a token may have fetched keys
		t.Arrival = time.Now()
	}
	defer w.release(ww)
	err := w.admission.Admit(t, ww, r)
	for err == nil && w.invoke(ww, r) {
		err = w.admission.Readmit(t, ww)
	}
	if rejection, ok := err.(*admission.Rejection); ok {
		if rejection.Reason != contract.RejectInflight { // its status says it all
			ww.reason = rejection.Text
		}
		w.reject(ww, r, rejection.Status, rejection.Reason, rejection.Text+"\n")
	} else if err == admission.ErrAsleep {
		ww.answerProbe(r)
	} else if err != nil {
		w.fail(ww, r, err)
	}
}

// release frees the slot of a request as soon as its work has ended.
func (w *Watchdog) release(ww *response) {
	if ww.lingering == nil {
		ww.end = w.admission.Release(&ww.ticket)
		return
	}
	go func() {
		<-ww.lingering
		w.admission.Release(&ww.ticket)
	}()
}

// holdSlot keeps the slot of a request until done is closed: its processes still use resources.
func holdSlot(rw http.ResponseWriter, done <-chan struct{}) {
	if ww, ok := rw.(*response); ok {
		ww.lingering = done
	}
}
