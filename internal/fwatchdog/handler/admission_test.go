package handler

import (
	"context"
	"errors"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
	"github.com/weir-run/weir/internal/host/process"
)

// These tests put package admission in front of a Supervisor without processes, on a virtual clock. Each takes the part of
// Supervisor.supervise.

const startTimeout = 10 * time.Second

type rig struct {
	*Supervisor
	t         *testing.T
	admission *admission.Controller
	finished  chan struct{} // closed when the handler may be stopped for its restart
}

// withRig calls f in the state Starting. There is one slot, and a queue with a timeout of startTimeout.
func withRig(t *testing.T, cfg Config, f func(*testing.T, *rig)) {
	cfg.Reaper, cfg.Draining, cfg.OnEvent = process.NewReaper(false), func() bool { return false }, func(Event) {}
	defer cfg.Reaper.Close()
	synctest.Test(t, func(t *testing.T) {
		limits := admission.Config{MaxInflight: 1, MaxQueue: 1, QueueTimeout: startTimeout, StartTimeout: admission.WaitTimeout{Value: startTimeout}}
		r := &rig{New(cfg), t, admission.New(limits, guard.New(guard.Config{})), make(chan struct{})}
		r.admission.Handler = r.Supervisor
		r.resetRequestCount()
		go r.watchRequestCount(t.Context(), nil, r.finished)
		f(t, r)
	})
}

// pass takes the handler through states, and lets the requests react to each.
func (r *rig) pass(states ...State) {
	for _, to := range states {
		r.changeState(StateChange{To: to})
		synctest.Wait()
	}
}

func (r *rig) isWanted() bool { return r.currentStartAttempt().wanted.Err() != nil }

type request struct {
	admission.Ticket
	result chan error
}

func (r *rig) request(class admission.RequestClass) *request {
	q := &request{admission.Ticket{Class: class, Arrival: time.Now()}, make(chan error, 1)}
	go func() {
		q.result <- r.admission.Admit(&q.Ticket, httptest.NewRecorder(), httptest.NewRequestWithContext(r.t.Context(), "GET", "/", nil))
	}()
	synctest.Wait()
	return q
}

var errWaits = errors.New("the request still waits")

// want checks the present result of requests, without letting time pass.
func (r *rig) want(want error, requests ...*request) {
	r.t.Helper()
	synctest.Wait()
	for i, q := range requests {
		got := errWaits
		if len(q.result) > 0 {
			got = <-q.result
		}
		if !errors.Is(got, want) {
			r.t.Fatalf("%s, request %d: got %v, want %v", r.State(), i, got, want)
		}
	}
}

func TestAllClassesWaitForTheFirstStart(t *testing.T) {
	withRig(t, Config{}, func(t *testing.T, r *rig) {
		all := []*request{r.request(admission.ClassRegular), r.request(admission.ClassLight), r.request(admission.ClassProbe)}
		time.Sleep(3 * time.Second)
		r.want(errWaits, all...)
		r.pass(Serving)
		r.want(nil, all...)
		for _, q := range all {
			if d := q.Waits.For(admission.CauseStart); d != 3*time.Second {
				t.Errorf("class %d has waited %s", q.Class, d)
			}
		}
	})
}

func TestRequestsWakeTheHandlerAndProbesDoNot(t *testing.T) {
	for _, class := range []admission.RequestClass{admission.ClassRegular, admission.ClassLight} {
		withRig(t, Config{IdleTimeout: time.Minute}, func(t *testing.T, r *rig) {
			r.pass(Serving, Stopping, Asleep)
			r.want(admission.ErrAsleep, r.request(admission.ClassProbe))
			if r.isWanted() {
				t.Fatal("a probe wakes the handler")
			}
			q := r.request(class)
			if !r.isWanted() {
				t.Fatalf("class %d does not wake the handler", class)
			}
			r.pass(Waking)
			r.want(errWaits, q)
			r.pass(Serving)
			r.want(nil, q)
			if r.stopServingIfIdle(time.Now()) {
				t.Fatal("the handler sleeps during a request")
			}
			r.admission.Release(&q.Ticket)
			if !r.stopServingIfIdle(time.Now()) {
				t.Error("the handler stays awake after the request")
			}
		})
	}
}

func TestFailedWakeUpFailsOnlyTheRequestsThatWaitForIt(t *testing.T) {
	withRig(t, Config{IdleTimeout: time.Minute}, func(t *testing.T, r *rig) {
		r.pass(Serving, Stopping, Asleep)
		first, light, queued := r.request(admission.ClassRegular), r.request(admission.ClassLight), r.request(admission.ClassRegular)
		r.pass(Waking, Stopping)
		r.failStartAttempt(r.currentStartAttempt(), ErrWakeFailed)
		r.want(ErrWakeFailed, first, light)
		if !r.isWanted() {
			t.Error("the queued request does not ask for another start")
		}
		r.pass(Asleep, Waking, Serving)
		r.want(nil, queued)
	})
}

func TestStartTimeoutBeginsAfterTheWaitForRoom(t *testing.T) {
	cfg := Config{IdleTimeout: time.Minute, AwaitAdmission: func(context.Context) error {
		time.Sleep(time.Hour)
		return nil
	}}
	withRig(t, cfg, func(t *testing.T, r *rig) {
		r.pass(Serving, Stopping, Asleep)
		q := r.request(admission.ClassRegular)
		r.awaitAdmission(t.Context())
		r.pass(Waking)
		if err := <-q.result; err == nil || time.Since(q.Arrival) != time.Hour+startTimeout {
			t.Errorf("%v after %s", err, time.Since(q.Arrival))
		}
	})
}

func TestLightRequestsPassUntilTheLastJobEnds(t *testing.T) {
	withRig(t, Config{MaxRequests: 1}, func(t *testing.T, r *rig) {
		r.pass(Serving)
		last, next, early := r.request(admission.ClassRegular), r.request(admission.ClassRegular), r.request(admission.ClassLight)
		r.want(nil, last, early, r.request(admission.ClassProbe))
		r.admission.Release(&early.Ticket)
		r.admission.Release(&last.Ticket)
		late := r.request(admission.ClassLight)
		<-r.finished
		r.pass(Stopping, Waking)
		r.want(errWaits, next, late)
		r.resetRequestCount()
		r.pass(Serving)
		r.want(nil, next, late)
	})
}

func TestRestartDoesNotUseUpTimeouts(t *testing.T) {
	withRig(t, Config{MaxRequests: 1}, func(t *testing.T, r *rig) {
		r.pass(Serving)
		r.admission.Release(&r.request(admission.ClassRegular).Ticket)
		withSlot, queued := r.request(admission.ClassRegular), r.request(admission.ClassRegular)
		<-r.finished
		r.pass(Stopping)
		time.Sleep(time.Hour)
		r.resetRequestCount()
		r.pass(Waking, Serving)
		r.want(nil, withSlot)
		r.want(errWaits, queued)
	})
}

func TestRestartWaitsForDetachedWorkButNotForStreams(t *testing.T) {
	withRig(t, Config{MaxRequests: 2}, func(t *testing.T, r *rig) {
		r.pass(Serving)
		stream, abandoned := r.request(admission.ClassLight), r.request(admission.ClassRegular)
		r.admission.MarkLongLived(&stream.Ticket)
		ended := r.admission.DetachBackgroundWork(&abandoned.Ticket)
		r.admission.Release(&abandoned.Ticket)
		r.admission.Release(&r.request(admission.ClassRegular).Ticket)
		held := r.request(admission.ClassRegular)
		r.want(errWaits, held)
		time.Sleep(overdueRequestAge + 2*finishPollInterval)
		r.want(nil, held) // the restart is postponed
		r.admission.Release(&held.Ticket)
		ended()
		began := time.Now()
		<-r.finished
		if d := time.Since(began); d != restartStreamTimeout {
			t.Errorf("the restart has waited %s for a stream, want %s", d, restartStreamTimeout)
		}
	})
}
