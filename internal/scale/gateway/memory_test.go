package gateway

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/httpserver/httpservertest"
	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

// There is memory for eight long bodies, which close the gateway to new requests. Twelve begin at once.
func TestLongBodiesAreLimited(t *testing.T) {
	t.Parallel()
	const clients, fitting = 12, 8
	for _, path := range []string{"/length", "/chunked", "/upload"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			var arrived, running sync.WaitGroup
			arrived.Add(clients)
			var once [clients]sync.Once
			arrive := func(client int) { once[client].Do(arrived.Done) }
			end := make(chan struct{})
			pod := httpservertest.Start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != path {
					http.NotFound(w, r)
					return
				}
				client, _ := strconv.Atoi(r.URL.RawQuery)
				arrive(client)
				arrived.Wait()
				switch path {
				case "/length":
					w.Header().Set("Content-Length", strconv.Itoa(1<<40))
				case "/upload":
					_, _ = io.CopyN(io.Discard, r.Body, 1)
					<-end
					return
				}
				_, _ = io.Copy(w, zeros{})
			}))
			defer pod.Close()
			budget := memory.New(memory.Config{Measure: func() memory.Usage { return memory.Usage{Limit: 35 << 20, Free: 35 << 20, CountsSockets: true} }})
			spare := budget.Spare()
			s := newServerFixture(t, func(cfg *Config) { cfg.Memory = budget })
			s.put("f", 1, function.Pod{Name: "f-0", UID: "f-0", Addr: pod.Listener.Addr().String(), Ready: true})
			url := "http://" + s.addr + "/function/f"
			status := func() (int, string) {
				response, err := s.client.Get(url + "/short")
				if err != nil {
					return 0, err.Error()
				}
				defer response.Body.Close()
				text, _ := io.ReadAll(response.Body)
				return response.StatusCode, string(text)
			}
			for client := range clients {
				running.Go(func() {
					target := url + path + "?" + strconv.Itoa(client)
					r, _ := http.NewRequest(http.MethodGet, target, nil)
					if path == "/upload" {
						r, _ = http.NewRequest(http.MethodPut, target, zeros{})
						r.ContentLength = 1 << 40
					}
					response, err := s.client.Do(r)
					if arrive(client); err == nil { // the first uploads may have closed the gateway to this one
						<-end
						response.Body.Close()
					}
				})
			}
			arrived.Wait()
			programtest.Eventually(t, "only what fits runs, and new requests are rejected", func() bool {
				if n := s.g.dispatch.RequestsInProgress(); n > fitting || n < fitting/2 {
					return false
				}
				if path == "/upload" { // those that do not fit are rejected before they begin, which leaves room for a short request
					return true
				}
				code, text := status()
				return code == http.StatusServiceUnavailable && strings.Contains(text, "no memory left")
			})
			close(end)
			running.Wait()
			programtest.Eventually(t, "all memory is free again", func() bool {
				code, _ := status()
				return code == http.StatusNotFound && budget.Spare() == spare
			})
		})
	}
}

func TestFunctionWithoutPodsLeavesMemoryToOthers(t *testing.T) {
	t.Parallel()
	budget := memory.New(memory.Config{Measure: func() memory.Usage { return memory.Usage{Limit: 33 << 20, Free: 33 << 20} }})
	size := budget.Spare()
	s := newServerFixture(t, func(cfg *Config) { cfg.Memory = budget })
	s.put("stuck", 1)
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	var rejected atomic.Bool
	for n := 1; !rejected.Load(); n++ {
		clients.Go(func() {
			r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.addr+"/function/stuck", bytes.NewReader(make([]byte, 50_000)))
			if response, err := s.client.Do(r); err == nil {
				response.Body.Close()
			}
			rejected.Store(true)
		})
		programtest.Eventually(t, "the request waits or is rejected", func() bool { return s.g.dispatch.RequestsInProgress() >= n || rejected.Load() })
	}
	programtest.Eventually(t, "the waiting requests hold about half of the memory", func() bool { return budget.Spare() > size/3 && budget.Spare() < size*3/5 })
	cancel()
	clients.Wait()
	programtest.Eventually(t, "all memory is free again", func() bool { return budget.Spare() == size })
}

// Lookups can wait for ten seconds, in which the store's cache may take most of the budget.
func TestWaitingLookupsLeaveMemoryToRequests(t *testing.T) {
	t.Parallel()
	budget := memory.New(memory.Config{Measure: func() memory.Usage { return memory.Usage{Limit: 128 << 20, Free: 128 << 20} }})
	s := newServerFixture(t, func(cfg *Config) { cfg.Memory = budget })
	reserveLookups(s.g)
	cache := memory.Reservation{Account: budget.NewAccount(memory.Write)}
	cache.Add(memory.Size{Heap: budget.Spare()})
	if room := budget.NewAccount(memory.Request).Room(); room < 1<<20 {
		t.Errorf("requests have room for %d bytes", room)
	}
}

func TestColdStartsLeaveMemoryToLookups(t *testing.T) {
	t.Parallel()
	budget := memory.New(memory.Config{Measure: func() memory.Usage { return memory.Usage{Limit: 512 << 20, Free: 512 << 20} }})
	s := newServerFixture(t, func(cfg *Config) { cfg.Memory = budget })
	waiting := memory.Reservation{Account: budget.NewAccount(memory.Waiting)}
	waiting.Add(memory.Size{Heap: waiting.Account.Room()})
	if n := reserveLookups(s.g); n < 1000 {
		t.Errorf("only %d lookups fit", n)
	}
}

// reserveLookups returns how many lookups fit.
func reserveLookups(g *Gateway) (n int) {
	for ; ; n++ {
		if _, fits := g.ReserveLookup(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/async-call/ID", nil), 64<<10); !fits {
			return n
		}
	}
}

func TestFairQueueSharesTheMemoryForWaiting(t *testing.T) {
	t.Parallel()
	turn := make(chan struct{})
	pod := httpservertest.Start(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/job" {
			<-turn
		}
	}))
	defer pod.Close()
	budget := memory.New(memory.Config{Measure: func() memory.Usage { return memory.Usage{Limit: 33 << 20, Free: 33 << 20} }})
	s := newServerFixture(t, func(cfg *Config) { cfg.Memory = budget })
	e := s.start("f", function.Pod{Name: "f-0", UID: "f-0", Addr: pod.Listener.Addr().String(), Ready: true})
	status := fleettest.WatchdogStatus(1, 0)
	status.FairQueue = "Authorization"
	e.Pods()[0].SetStatus(status)

	var clients sync.WaitGroup
	var rejected, personGot atomic.Int64
	post := func(client string) int {
		r, _ := http.NewRequest(http.MethodPost, "http://"+s.addr+"/function/f/job", bytes.NewReader(make([]byte, 50_000)))
		r.Header.Set("Authorization", client)
		response, err := s.client.Do(r)
		if err != nil {
			return 0
		}
		response.Body.Close()
		return response.StatusCode
	}
	for queued := 0; rejected.Load() == 0; queued++ {
		clients.Go(func() {
			if post("batch") != http.StatusOK {
				rejected.Add(1)
			}
		})
		programtest.Eventually(t, "the request has its place or is rejected", func() bool {
			load := s.dispatcher("f").Load()
			return load.Running+load.Queued > queued || rejected.Load() > 0
		})
	}
	clients.Go(func() { personGot.Store(int64(post("person with a long key"))) })
	programtest.Eventually(t, "one more request is rejected", func() bool { return rejected.Load() > 1 || personGot.Load() != 0 })
	close(turn)
	clients.Wait()
	if got := personGot.Load(); got != http.StatusOK {
		t.Errorf("the other client got %d", got)
	}
}

// Many clients send even a short body in chunks. There is memory for about 25 long ones.
func TestStreamKeepsNoMemoryForItsSentBody(t *testing.T) {
	t.Parallel()
	end := make(chan struct{})
	pod := httpservertest.Start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			_, _ = io.Copy(io.Discard, r.Body)
			_ = http.NewResponseController(w).Flush()
			<-end
		}
	}))
	defer pod.Close()
	budget := memory.New(memory.Config{Measure: func() memory.Usage { return memory.Usage{Limit: 35 << 20, Free: 35 << 20, CountsSockets: true} }})
	spare := budget.Spare()
	s := newServerFixture(t, func(cfg *Config) { cfg.Memory = budget })
	s.put("f", 1, function.Pod{Name: "f-0", UID: "f-0", Addr: pod.Listener.Addr().String(), Ready: true})
	const streams, size = 40, 16 << 10
	for i := range streams {
		response, err := s.client.Post("http://"+s.addr+"/function/f", "text/plain", io.LimitReader(zeros{}, size))
		if err != nil || response.StatusCode != http.StatusOK {
			t.Errorf("stream %d: got %v, %v", i, response, err)
			break
		}
		defer response.Body.Close()
	}
	// The body's buffer may be twice as large as the body, and the header takes less than 1 KiB.
	if each := (spare - budget.Spare()) / streams; each > requestOverhead+responseOverhead+2*size+1<<10 {
		t.Errorf("each stream holds %d bytes", each)
	}
	close(end)
	programtest.Eventually(t, "all memory is free again", func() bool { return budget.Spare() == spare })
}
