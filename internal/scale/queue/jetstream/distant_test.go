package jetstream

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/natstest"
)

// BenchmarkDistantBacklog runs a backlog of calls of 2 ms in 50 slots, with a round trip of 30 ms to NATS. An old
// backlog was there before the instance, which therefore reads the record of each call, as it does in a cluster.
func BenchmarkDistantBacklog(b *testing.B) {
	for _, age := range []string{"new", "old"} {
		b.Run(age, func(b *testing.B) {
			server, log := startNATS(b, ""), slog.New(slog.DiscardHandler)
			ref, functions := function.Ref{Name: "f", Namespace: "fn"}, fleet.New(fleet.Config{Log: log})
			functions.Put(&function.Function{Ref: ref, Spec: fleettest.DefaultSpec()})
			newQueue := func(url string) *queue.Queue {
				q, err := queue.New(queue.Config{Store: open(b, Config{URL: url, Log: log, MaxData: 1 << 16}), Fleet: functions, Log: log})
				if err != nil {
					b.Fatal(err)
				}
				return q
			}
			near, url := newQueue(server.URL), distantProxy(b, server, 30*time.Millisecond)
			distant := sync.OnceValue(func() *queue.Queue { return newQueue(url) })
			if age == "new" {
				distant()
			}
			for range b.N {
				if _, _, err := near.Submit(b.Context(), &storage.Message{Function: ref, Method: "POST", Path: "/", Header: http.Header{}}, ""); err != nil {
					b.Fatal(err)
				}
			}
			q, pods := distant(), sleepingPods{slots: make(chan struct{}, 50), used: make(chan int, 2*b.N)}
			ctx, stop := context.WithCancel(b.Context())
			var running sync.WaitGroup
			b.ResetTimer()
			running.Go(func() { _ = q.Run(ctx, pods) })
			most := 0
			for range b.N {
				most = max(most, <-pods.used)
			}
			b.StopTimer()
			stop()
			running.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
			b.ReportMetric(float64(most), "max-slots")
		})
	}
}

// BenchmarkExternalCalls submits calls of 2 ms from 512 clients while they run in 500 slots.
func BenchmarkExternalCalls(b *testing.B) {
	for _, roundTrip := range []time.Duration{0, 10 * time.Millisecond} {
		b.Run(roundTrip.String(), func(b *testing.B) {
			log := slog.New(slog.DiscardHandler)
			ref, functions := function.Ref{Name: "f", Namespace: "fn"}, fleet.New(fleet.Config{Log: log})
			functions.Put(&function.Function{Ref: ref, Spec: fleettest.DefaultSpec()})
			store := open(b, Config{URL: distantProxy(b, startNATS(b, ""), roundTrip), Log: log, MaxData: 1 << 16})
			q, err := queue.New(queue.Config{Store: store, Fleet: functions, Log: log})
			if err != nil {
				b.Fatal(err)
			}
			pods := sleepingPods{slots: make(chan struct{}, 500), used: make(chan int, 2*b.N)}
			ctx, stop := context.WithCancel(b.Context())
			var running, clients sync.WaitGroup
			defer running.Wait()
			defer stop()
			running.Go(func() { _ = q.Run(ctx, pods) })
			b.ResetTimer()
			for client := range 512 {
				clients.Go(func() {
					for i := client; i < b.N; i += 512 {
						if _, _, err := q.Submit(ctx, &storage.Message{Function: ref, Method: "POST", Path: "/", Header: http.Header{}}, ""); err != nil {
							b.Error(err)
						}
					}
				})
			}
			clients.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "accepted/s")
			for i := 0; i < b.N && !b.Failed(); i++ {
				<-pods.used
			}
			b.StopTimer()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
		})
	}
}

// sleepingPods sends the number of used slots after each call.
type sleepingPods struct {
	slots chan struct{}
	used  chan int
}

func (sleepingPods) HasAsyncQuota(*fleet.Entry) bool { return true }

func (p sleepingPods) Deliver(_ *fleet.Entry, _ *http.Request, _ int64, placed func(bool)) queue.Response {
	p.slots <- struct{}{}
	placed(true)
	time.Sleep(2 * time.Millisecond)
	p.used <- len(p.slots)
	<-p.slots
	return queue.Response{Began: true, Status: http.StatusOK}
}

// distantProxy returns the URL of a proxy for one connection, which delays all that the server sends.
func distantProxy(t testing.TB, server *natstest.Server, delay time.Duration) string {
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { proxy.Close() })
	go func() {
		client, err := proxy.Accept()
		if err != nil {
			return
		}
		defer client.Close()
		upstream, err := net.Dial("tcp", strings.TrimPrefix(server.URL, "nats://"))
		if err != nil {
			return
		}
		defer upstream.Close()
		go io.Copy(upstream, client)
		writes := make(chan func(), 1<<12)
		defer close(writes)
		go func() {
			for write := range writes {
				write()
			}
		}()
		for buffer := make([]byte, 64<<10); ; {
			n, err := upstream.Read(buffer)
			if err != nil {
				return
			}
			data, due := string(buffer[:n]), time.Now().Add(delay)
			writes <- func() { time.Sleep(time.Until(due)); io.WriteString(client, data) }
		}
	}()
	return "nats://" + proxy.Addr().String()
}
