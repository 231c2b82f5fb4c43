package fleet

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestMain(m *testing.M) { os.Exit(m.Run()) }

func startWatchdog(t *testing.T, addr string, env ...string) *programtest.Watchdog {
	t.Helper()
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	return programtest.StartWatchdog(t, append([]string{"port=" + port, "max_memory=off"}, env...)...)
}

// runFleet runs a Fleet that probes pods until the test ends.
func runFleet(t testing.TB, pr *Prober) *Fleet {
	t.Helper()
	f := New(Config{Probe: pr})
	ctx, cancel := context.WithCancel(context.Background())
	ran := make(chan error, 1)
	go func() { ran <- f.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ran; err != nil {
			t.Error(err)
		}
	})
	return f
}

// waitFor waits for a condition on a function's pods.
func waitFor(t testing.TB, e *Entry, what string, condition func() bool) {
	t.Helper()
	programtest.WaitFor(t, what, func() error {
		if condition() {
			return nil
		}
		var pods []string
		for _, p := range e.Pods() {
			pods = append(pods, fmt.Sprintf("%s: %v, %+v", p.Info().Name, p.State(), *p.Status()))
		}
		return fmt.Errorf("the pods are %q", pods)
	})
}

// attemptsOf is how often a pod was probed since it got into its class.
func attemptsOf(f *Fleet, p *Pod) uint32 {
	pr := f.cfg.Probe
	pr.mu.Lock()
	defer pr.mu.Unlock()
	return p.probe.attempts
}

// TestWatchdogLifecycle probes a real fwatchdog from before its start to its end.
//
//test:slow
func TestWatchdogLifecycle(t *testing.T) {
	t.Parallel()
	f := runFleet(t, &Prober{RecheckInterval: 200 * time.Millisecond})
	info := function.Pod{Name: "a", UID: "1", Addr: programtest.FreeAddr(t)} // Ready is not needed
	f.Put(functionOf(refOf(1), info))
	e := f.Get(refOf(1))
	p := e.Pods()[0]
	waitFor(t, e, "probed before it listens", func() bool { return attemptsOf(f, p) > 3 })

	handler := programtest.FreeAddr(t)
	_, handlerPort, _ := net.SplitHostPort(handler)
	start := filepath.Join(t.TempDir(), "start")
	w := startWatchdog(t, info.Addr, "mode=http", "upstream_url=http://"+handler, "http_port="+handlerPort,
		fmt.Sprintf("fprocess=sh -c 'until [ -e %s ]; do sleep 0.02; done; exec %s'", start, programtest.Build(t, "testdata/handlers/hello")),
		"max_inflight=1", "max_queue=0", "exec_timeout=60s", "write_timeout=60s", "healthcheck_interval=20s")
	waitFor(t, e, "a watchdog whose handler starts", func() bool { return p.Status().Kind == KindWatchdog && p.State() == PodStarting })
	if err := os.WriteFile(start, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	waitFor(t, e, "started, with a free slot", func() bool {
		return *p.Status() == PodStatus{State: PodStarted, Kind: KindWatchdog, HasFreeSlot: true, MaxInflight: 1}
	})

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+w.Addr+"/slow?ms=50000", nil)
		res, err := http.DefaultTransport.RoundTrip(r)
		if err == nil {
			_ = res.Body.Close()
		}
		done <- err
	}()
	waitFor(t, e, "full while its slot is taken", func() bool { return p.State() == PodStarted && !p.Status().HasFreeSlot })
	p.MarkFull()
	cancel()
	<-done
	waitFor(t, e, "a free slot after the request", func() bool { return p.Status().HasFreeSlot })

	w.Signal(syscall.SIGTERM)
	waitFor(t, e, "stopping while it drains", func() bool { return p.State() == PodStopping })
	w.Kill()

	info.UID = "2"
	f.Put(functionOf(refOf(1), info))
	next := e.Pods()[0]
	w = startWatchdog(t, info.Addr, "fprocess=cat", "max_inflight=3", "max_queue=5")
	waitFor(t, e, "the next process started", func() bool {
		return *next.Status() == PodStatus{State: PodStarted, Kind: KindWatchdog, HasFreeSlot: true, MaxInflight: 3, MaxQueue: 5}
	})
	w.Kill()
	waitFor(t, e, "not started after a kill", func() bool { return next.State() == PodStarting })
	startWatchdog(t, info.Addr, "fprocess=cat", "max_inflight=4")
	waitFor(t, e, "started again", func() bool { return next.State() == PodStarted && next.Status().MaxInflight == 4 })
	if p.State() != PodStopping {
		t.Error("the first pod is no longer stopping")
	}
}

//test:slow
func TestPermanentPodReturnsAfterADrain(t *testing.T) {
	t.Parallel()
	f := runFleet(t, &Prober{RecheckInterval: 50 * time.Millisecond})
	info := function.Pod{Name: "url", UID: "1", Addr: programtest.FreeAddr(t), Ready: true, Permanent: true}
	w := startWatchdog(t, info.Addr, "fprocess=cat", "healthcheck_interval=20s")
	f.Put(functionOf(refOf(1), info))
	e := f.Get(refOf(1))
	p := e.Pods()[0]
	waitFor(t, e, "started", func() bool { return p.State() == PodStarted })
	w.Signal(syscall.SIGTERM)
	waitFor(t, e, "unused while it drains", func() bool { return p.State() != PodStarted })
	p.MarkStopping()
	w.Kill()
	startWatchdog(t, info.Addr, "fprocess=cat")
	waitFor(t, e, "started again", func() bool { return p.State() == PodStarted })
}

// A watchdog that rejects requests because of a resource counts as started.
func TestWatchdogWithoutResources(t *testing.T) {
	t.Parallel()
	for name, setting := range map[string]string{"disk": "min_disk=100%", "fds": "max_fds=1"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startWatchdog(t, programtest.FreeAddr(t), "fprocess=cat", "max_inflight=3", setting)
			f := runFleet(t, &Prober{})
			f.Put(functionOf(refOf(1), function.Pod{Name: "a", UID: "1", Addr: w.Addr}))
			e := f.Get(refOf(1))
			p := e.Pods()[0]
			waitFor(t, e, "started without resources", func() bool {
				return *p.Status() == PodStatus{State: PodStarted, Kind: KindWatchdog, LacksResources: true, Lacks: contract.Resource(name), MaxInflight: 3}
			})
			if e.StartedPodCount() != 1 {
				t.Errorf("%d started", e.StartedPodCount())
			}
			p.MarkUnreachable()
			waitFor(t, e, "started without resources again", func() bool { return p.Status().LacksResources })
		})
	}
}

// A server without fwatchdog, such as OpenFaaS's own watchdog, gets a single HTTP
// request. Later probes only connect.
func TestServerWithoutWatchdogGetsOneRequest(t *testing.T) {
	t.Parallel()
	var requests, conns atomic.Int32
	server := &httptest.Server{Listener: programtest.Listen(t), Config: &http.Server{}}
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		_, _ = io.WriteString(w, "OK")
	})
	server.Config.ConnState = func(_ net.Conn, s http.ConnState) {
		if s == http.StateNew {
			conns.Add(1)
		}
	}
	server.Start()
	f := runFleet(t, &Prober{RecheckInterval: 20 * time.Millisecond, probe: func(ctx context.Context, r *probeRequest) probeResult {
		r.timeout = programtest.WaitTimeout // a probe that times out is repeated
		return probePod(ctx, r)
	}})
	info := function.Pod{Name: "a", UID: "1", Addr: server.Listener.Addr().String()}
	f.Put(functionOf(refOf(1), info))
	e := f.Get(refOf(1))
	p := e.Pods()[0]
	waitFor(t, e, "no fwatchdog, not started", func() bool { return *p.Status() == PodStatus{Kind: KindNoWatchdog} })
	info.Ready = true
	f.Put(functionOf(refOf(1), info))
	waitFor(t, e, "started after the provider says ready", func() bool {
		return *p.Status() == PodStatus{Kind: KindNoWatchdog, State: PodStarted, HasFreeSlot: true}
	})
	waitFor(t, e, "rechecked", func() bool { return conns.Load() >= 5 })
	p.MarkUnreachable()
	waitFor(t, e, "started again", func() bool { return p.State() == PodStarted })
	server.Close()
	waitFor(t, e, "not started after its port was closed", func() bool { return p.State() == PodStarting })
	if n := requests.Load(); n != 1 {
		t.Errorf("%d HTTP requests, expected 1", n)
	}
}

// Other programs at the addresses of pods do not disturb the probes of watchdogs.
//
//test:slow
func TestOtherPrograms(t *testing.T) {
	t.Parallel()
	var redirected atomic.Bool
	target := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { redirected.Store(true) }))
	defer target.Close()
	w := startWatchdog(t, programtest.FreeAddr(t), "fprocess=cat", "max_inflight=2").Ready()
	addrs := []string{
		w.Addr,
		listen(t, respond("HTTP/1.1 302 Found\r\nLocation: "+target.URL+"/\r\nContent-Length: 0\r\n\r\n")),
		listen(t, respond("220 mail ESMTP\r\n")),
		listen(t, respond("HTTP/1.1 200 OK\r\n"+strings.Repeat("X-Large: "+strings.Repeat("a", 1000)+"\r\n", 1000)+"\r\n")),
	}
	var pods []function.Pod
	for i, addr := range addrs {
		pods = append(pods, function.Pod{Name: fmt.Sprint(i), UID: fmt.Sprint(i), Addr: addr, Ready: true})
	}
	f := runFleet(t, &Prober{})
	f.Put(functionOf(refOf(1), pods...))
	e := f.Get(refOf(1))
	waitFor(t, e, "all started, the first one a watchdog, the others not", func() bool {
		for i, p := range e.Pods() {
			if s := p.Status(); s.State != PodStarted || (s.Kind == KindWatchdog) != (i == 0) || (s.Kind == KindNoWatchdog) != (i != 0) {
				return false
			}
		}
		return true
	})
	if redirected.Load() {
		t.Error("a redirect was followed")
	}
}
