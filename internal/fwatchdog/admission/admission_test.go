package admission

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
)

// call is a request that runs in the current bubble.
type call struct {
	Ticket
	result chan error
	leave  context.CancelFunc
}

func send(t *testing.T, c *Controller, class RequestClass) *call {
	ctx, leave := context.WithCancel(t.Context())
	k := &call{Ticket: Ticket{Class: class, Arrival: time.Now()}, result: make(chan error, 1), leave: leave}
	go func() {
		k.result <- c.Admit(&k.Ticket, httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", "/", nil))
	}()
	synctest.Wait()
	return k
}

func (k *call) want(t *testing.T, reason string) {
	t.Helper()
	got, err := "", <-k.result
	if r, ok := err.(*Rejection); ok {
		got = r.Reason
	} else if err != nil {
		got = err.Error()
	}
	if got != reason {
		t.Fatalf("got %v, want %q", err, reason)
	}
}

func TestWaitsHaveTheirCauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := guard.New(guard.Config{})
		c := New(Config{MaxInflight: 1, MaxQueue: 1}, g)
		first, second := send(t, c, ClassRegular), send(t, c, ClassRegular)
		first.want(t, "")
		send(t, c, ClassRegular).want(t, contract.RejectQueue)
		time.Sleep(2 * time.Second)
		g.SetSuspended(true)
		c.Release(&first.Ticket)
		time.Sleep(3 * time.Second)
		if s := c.Stats(); s.InFlight != 1 || s.WaitingForGuard() != 1 || s.WaitingSeconds != [NumCauses]float64{CauseSlot: 2, CauseMemory: 3} {
			t.Errorf("%+v", s)
		}
		g.SetSuspended(false)
		second.want(t, "")
		if got := fmt.Sprint(maps.Collect(first.Waits.All), maps.Collect(second.Waits.All)); got != "map[] map[slot:2s memory:3s]" {
			t.Error(got)
		}
	})
}

func TestHeldRequestKeepsItsSlotUntilItGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := guard.New(guard.Config{})
		c := New(Config{MaxInflight: 2}, g)
		g.SetSuspended(true)
		leaving, staying := send(t, c, ClassRegular), send(t, c, ClassRegular)
		send(t, c, ClassRegular).want(t, contract.RejectInflight)
		leaving.leave()
		leaving.want(t, context.Canceled.Error())
		staying.want(t, string(contract.ResourceMemory))
		if s, waited := c.Stats(), staying.Waits.For(CauseMemory); s.RunningOrWaiting() != 0 || s.WaitingForGuard() != 0 || waited != maxGuardWait {
			t.Errorf("after %s: %+v", waited, s)
		}
	})
}

func TestQueueTimeoutCoversSlotAndGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := guard.New(guard.Config{})
		c := New(Config{MaxInflight: 1, MaxQueue: 1, QueueTimeout: time.Minute}, g)
		first, second := send(t, c, ClassRegular), send(t, c, ClassRegular)
		time.Sleep(20 * time.Second)
		g.SetSuspended(true)
		c.Release(&first.Ticket)
		if second.want(t, string(contract.ResourceMemory)); time.Since(second.Arrival) != time.Minute {
			t.Errorf("rejected after %s", time.Since(second.Arrival))
		}
	})
}

func TestQueueIsBoundedAndInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Config{MaxInflight: 1, MaxQueue: 3, QueueTimeout: time.Minute}, guard.New(guard.Config{}))
		calls := []*call{send(t, c, ClassRegular), send(t, c, ClassRegular), send(t, c, ClassRegular), send(t, c, ClassRegular)}
		send(t, c, ClassRegular).want(t, contract.RejectQueue)
		for _, k := range calls {
			k.want(t, "")
			c.Release(&k.Ticket)
		}
	})
}

// onWait calls f when its request has joined the list, but before that request looks at its progress.
type onWait struct {
	http.ResponseWriter
	f func()
}

func (w onWait) SetReadDeadline(time.Time) error {
	w.f()
	return nil
}

func TestWaiterThatLeavesAsItGetsASlotFreesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Config{MaxInflight: 1, MaxQueue: 1}, guard.New(guard.Config{}))
		first := send(t, c, ClassRegular)
		ctx, leave := context.WithCancel(t.Context())
		rw := onWait{httptest.NewRecorder(), func() {
			c.Release(&first.Ticket)
			leave()
		}}
		err := c.Admit(&Ticket{Arrival: time.Now()}, rw, httptest.NewRequestWithContext(ctx, "GET", "/", nil))
		if s := c.Stats(); err != context.Canceled || s.RunningOrWaiting() != 0 {
			t.Errorf("%v, %+v", err, s)
		}
	})
}

func TestRetryAfter(t *testing.T) {
	for _, k := range []struct {
		mean                 time.Duration
		queue, waiting, want int
	}{
		{0, 0, 0, 1}, {time.Millisecond, 0, 0, 1}, {2100 * time.Millisecond, 0, 0, 3}, {time.Hour, 0, 0, 300},
		{time.Second, 9, 0, 1}, {1500 * time.Millisecond, 9, 3, 6}, {time.Minute, 9, 5, 300},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := New(Config{MaxInflight: 1, MaxQueue: k.queue}, guard.New(guard.Config{}))
			first := send(t, c, ClassRegular)
			time.Sleep(k.mean)
			c.Release(&first.Ticket)
			for range 1 + k.waiting {
				send(t, c, ClassRegular)
			}
			if got := c.RetryAfterSeconds(); got != k.want {
				t.Errorf("%+v: %d", k, got)
			}
		})
	}
}
