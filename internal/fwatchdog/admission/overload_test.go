package admission

import (
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
)

// Two slots serve jobs of half a second, which go on when their clients leave. Each fiftieth client never leaves.
func TestOverloadServesClientsThatStay(t *testing.T) {
	t.Run("responses at the end", func(t *testing.T) { testOverload(t, false) })
	t.Run("streams", func(t *testing.T) { testOverload(t, true) })
}

func testOverload(t *testing.T, streams bool) {
	const job, duration, capacity = 500 * time.Millisecond, 2 * time.Minute, 480
	for _, factor := range []float64{1.25, 2, 10} {
		for _, spread := range []time.Duration{0, 4 * time.Second} {
			synctest.Test(t, func(t *testing.T) {
				c := New(Config{MaxInflight: 2, MaxQueue: 1000, QueueTimeout: 30 * time.Second}, guard.New(guard.Config{}))
				var good, changes atomic.Int32
				c.OnOverload = func() { changes.Add(1) }
				var clients sync.WaitGroup
				n := int(factor * capacity)
				for i := range n {
					k, patient := send(t, c, ClassRegular), i%50 == 0
					patience := 3*time.Second + spread*time.Duration(i*7%11)/10
					if patient {
						patience = time.Hour
					}
					time.AfterFunc(patience, k.leave)
					clients.Go(func() {
						if err := <-k.result; err != nil {
							if patient {
								t.Errorf("a patient client got %v", err)
							}
							return
						}
						if left := patience - time.Since(k.Arrival); left < job {
							time.Sleep(left)
							c.RecordAbandoned(&k.Ticket, streams)
						} else {
							good.Add(1)
						}
						time.Sleep(job - time.Since(k.Start))
						c.Release(&k.Ticket)
					})
					time.Sleep(duration / time.Duration(n))
				}
				if clients.Wait(); good.Load() < 0.9*capacity || changes.Load() > 1 {
					t.Errorf("%v times the capacity, spread %s: %d of %d served, %d changes of the order", factor, spread, good.Load(), capacity, changes.Load())
				}

				time.Sleep(duration)
				first, _, second, _ := send(t, c, ClassRegular), send(t, c, ClassRegular), send(t, c, ClassRegular), send(t, c, ClassRegular)
				c.Release(&first.Ticket)
				second.want(t, "")
			})
		}
	}
}

func TestLightRequestsHaveTheirOwnSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := guard.New(guard.Config{})
		c := New(Config{MaxInflight: 1, MaxQueue: 1}, g)
		send(t, c, ClassRegular)
		send(t, c, ClassRegular)
		g.SetSuspended(true)
		held := send(t, c, ClassLight)
		if len(held.result) > 0 {
			t.Error("a light request ignores the guard")
		}
		g.SetSuspended(false)
		held.want(t, "")
		for range light.MaxConcurrent - 1 {
			send(t, c, ClassLight).want(t, "")
		}
		send(t, c, ClassLight).want(t, contract.RejectQueue)
		time.Sleep(time.Minute)
		c.Release(&held.Ticket)
		if s := c.Stats(); s.InFlight != 1 || s.Light != light.MaxConcurrent-1 || c.RetryAfterSeconds() != 1 {
			t.Errorf("%+v, Retry-After %d", s, c.RetryAfterSeconds())
		}
	})
}

func TestAutomaticLimitRisesBesideStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const streams, clients = 6, 20
		c := New(Config{MaxInflight: 200, MaxQueue: 100, Auto: true, QueueTimeout: time.Minute}, guard.New(guard.Config{}))
		go c.RunAutoLimit(t.Context())
		var stream *call
		for range streams {
			stream = send(t, c, ClassRegular)
			stream.want(t, "")
			c.MarkLongLived(&stream.Ticket)
		}
		var all sync.WaitGroup
		for range clients {
			all.Go(func() {
				for range 100 {
					if ticket := (&Ticket{Arrival: time.Now()}); c.Admit(ticket, httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil)) == nil {
						time.Sleep(200 * time.Millisecond)
						c.Release(ticket)
					}
				}
			})
		}
		all.Wait()
		time.Sleep(time.Hour)
		if c.Release(&stream.Ticket); c.Limit() < streams+clients*3/4 || c.RetryAfterSeconds() != 1 {
			t.Errorf("limit %d, Retry-After %d", c.Limit(), c.RetryAfterSeconds())
		}
	})
}
