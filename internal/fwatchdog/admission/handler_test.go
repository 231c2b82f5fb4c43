package admission

import (
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
)

// Only package handler can change the state of a Supervisor, so ../handler/admission_test.go has the waits for a start that
// succeeds, a wake-up and a restart.

// neverStarting returns a Controller whose handler stays in the state Starting.
func neverStarting(cfg Config) *Controller {
	c := New(cfg, guard.New(guard.Config{}))
	c.Handler = handler.New(handler.Config{})
	return c
}

func TestWaitForAStartHasItsOwnTimeouts(t *testing.T) {
	for class, want := range map[RequestClass]time.Duration{ClassRegular: time.Minute, ClassLight: time.Minute, ClassProbe: 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := neverStarting(Config{QueueTimeout: time.Second, StartTimeout: WaitTimeout{Value: time.Minute}, ProbeStartTimeout: WaitTimeout{Value: 5 * time.Second}})
			k := send(t, c, class)
			k.want(t, contract.RejectQueue)
			if s := c.Stats(); k.Waits.For(CauseStart) != want || s.SlotsInUse() != 0 || s.AnyWaiting {
				t.Errorf("class %d has waited %s, want %s: %+v", class, k.Waits.For(CauseStart), want, s)
			}
		})
	}
}

func TestWaitersForAStartAreBounded(t *testing.T) {
	for maxInflight, bound := range map[int]int{0: 1000, 1200: 1200} {
		synctest.Test(t, func(t *testing.T) {
			c := neverStarting(Config{MaxInflight: maxInflight, StartTimeout: WaitTimeout{Value: time.Minute}})
			for range bound {
				send(t, c, ClassRegular)
			}
			extra := send(t, c, ClassLight)
			extra.want(t, contract.RejectQueue)
			if s := c.Stats(); s.Waiting[CauseStart] != bound || s.SlotsInUse() != bound || extra.Waits.For(CauseStart) != 0 {
				t.Errorf("max_inflight=%d: rejected after %s: %+v", maxInflight, extra.Waits.For(CauseStart), s)
			}
		})
	}
}

func TestRequestThatDoesNotWaitAllocatesNothing(t *testing.T) {
	c := New(Config{MaxInflight: 1}, guard.New(guard.Config{}))
	ticket, rw, r := new(Ticket), httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil)
	n := testing.AllocsPerRun(100, func() {
		*ticket = Ticket{Arrival: time.Now()}
		if err := c.Admit(ticket, rw, r); err != nil {
			t.Fatal(err)
		}
		c.Release(ticket)
	})
	if n > 0 {
		t.Errorf("%v allocations", n)
	}
}
