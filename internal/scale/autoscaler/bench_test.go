package autoscaler

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/api"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/gateway"
	"github.com/weir-run/weir/watchdog"
)

// fakeProvider runs functions whose pods start and stop immediately. All pods share a few
// listeners.
type fakeProvider struct {
	fleet *fleet.Fleet
	addrs []string

	mu     sync.Mutex
	pods   int // created so far
	writes int // changes of replicas so far
}

var started = fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, HasFreeSlot: true, MaxInflight: 5}

// put publishes fn with the given number of started pods.
func (p *fakeProvider) put(fn function.Function, replicas int) {
	fn.Replicas, fn.Version = replicas, fmt.Sprint(p.writes)
	fn.Pods = slices.Clone(fn.Pods[:min(replicas, len(fn.Pods))])
	for len(fn.Pods) < replicas {
		p.pods++
		name, addr := fmt.Sprintf("%s-%d", fn.Name, p.pods), p.addrs[p.pods%len(p.addrs)]
		fn.Pods = append(fn.Pods, function.Pod{Name: name, UID: name, Addr: addr, MetricsAddr: addr, Ready: true, Created: time.Now()})
	}
	p.fleet.Put(&fn)
	for _, pod := range p.fleet.Get(fn.Ref).Pods() {
		pod.SetStatus(started)
	}
}

func (p *fakeProvider) Scale(_ context.Context, ref function.Ref, replicas int, version string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	fn := p.fleet.Get(ref).Function()
	if version != "" && version != fn.Version {
		return function.ErrConflict
	}
	if replicas != fn.Replicas {
		p.writes++
		p.put(*fn, replicas)
	}
	return nil
}

func (p *fakeProvider) Wake(ctx context.Context, ref function.Ref, replicas int) error {
	if p.fleet.Get(ref).Function().Replicas > 0 {
		return nil
	}
	return p.Scale(ctx, ref, replicas, "")
}

func (p *fakeProvider) ProtectPods(context.Context, function.Ref, map[string]int) error { return nil }
func (p *fakeProvider) Event(function.Ref, function.Event)                              {}
func (p *fakeProvider) IsLeader() bool                                                  { return true }
func (p *fakeProvider) Peers() []string                                                 { return nil }

// testWeir has the parts of cmd/weir without its listeners, and a fakeProvider.
type testWeir struct {
	provider *fakeProvider
	fleet    *fleet.Fleet
	gateway  *gateway.Gateway
	api      *api.API
	scaler   *Autoscaler
	refs     []function.Ref
}

// newTestWeir runs everything except the autoscaler and the prober. A prober is passed
// only to include its memory in the measurement.
func newTestWeir(b *testing.B, functions, podsEach int, prober *fleet.Prober) *testWeir {
	b.Helper()
	log := slog.New(slog.DiscardHandler)
	w := &testWeir{fleet: fleet.New(fleet.Config{Log: log, Probe: prober})}
	// One listener for all pods would run out of ports for its connections.
	w.provider = &fakeProvider{fleet: w.fleet, addrs: listeners(b, podsEach)}
	for i := range functions {
		fn := function.Function{
			Ref: function.Ref{Name: fmt.Sprintf("function-%d", i), Namespace: "ns"}, Kind: function.KindDeployment, Created: time.Now().Add(-time.Hour),
			// With 2 requests in each of 5 pods, the autoscaler keeps 5 replicas.
			Spec: function.Spec{Min: 1, Max: 20, Type: function.ScaleTypeCapacity, Target: 2, Proportion: 1.1, ScaleToZero: true, ZeroAfter: time.Minute},
		}
		w.refs = append(w.refs, fn.Ref)
		w.provider.put(fn, podsEach)
	}
	w.fleet.MarkSynced()
	var err error
	if w.gateway, err = gateway.New(gateway.Config{Config: dispatch.Config{Fleet: w.fleet, Provider: w.provider, Log: log}}); err != nil {
		b.Fatal(err)
	}
	w.api = api.New(w.gateway, api.Config{Fleet: w.fleet, Scaler: w.provider, Log: log, Namespace: "ns"})
	w.scaler = w.newScaler()
	ctx, stop := context.WithCancel(context.Background())
	stopped := make(chan struct{})
	go func() { defer close(stopped); _ = w.gateway.Run(ctx) }()
	b.Cleanup(func() {
		stop()
		_ = w.gateway.Close()
		<-stopped
	})
	return w
}

func (w *testWeir) newScaler() *Autoscaler {
	return New(Config{Fleet: w.fleet, Provider: w.provider, Counters: constantLoad{}, LocalDemand: w.gateway.Dispatchers().Report, Log: slog.New(slog.DiscardHandler)})
}

// constantLoad reports 2 requests in flight in every pod, at any time.
type constantLoad struct{}

func (constantLoad) Read(context.Context, *fleet.Pod) (scrape.Counters, error) {
	now := time.Now()
	seconds := float64(now.UnixNano()) / 1e9
	return scrape.Counters{At: now, InFlight: 2, InFlightSeconds: 2 * seconds, Requests: 100 * seconds, MaxInflight: 5, LastStart: now}, nil
}

// listeners starts n servers that respond 200 and close the connection.
func listeners(b *testing.B, n int) (addrs []string) {
	b.Helper()
	for range n {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Connection", "close")
		}))
		b.Cleanup(server.Close)
		addrs = append(addrs, server.Listener.Addr().String())
	}
	return addrs
}

// callAll sends n requests to every function.
func (w *testWeir) callAll(b *testing.B, n int) {
	b.Helper()
	handler := w.api
	paths := make(chan string)
	var clients sync.WaitGroup
	for range 16 {
		clients.Go(func() {
			for path := range paths {
				response := httptest.NewRecorder()
				handler.ServeHTTP(response, httptest.NewRequest("GET", path, nil))
				if response.Code != http.StatusOK {
					b.Errorf("%s: %d %s", path, response.Code, response.Body)
				}
			}
		})
	}
	for range n {
		for _, ref := range w.refs {
			paths <- "/function/" + ref.Name + "/"
		}
	}
	close(paths)
	clients.Wait()
}

// BenchmarkTick measures one tick over 10,000 functions with 50,000 pods, and
// the memory of all parts of weir that grow with their number. Counters come
// from memory, and pods are not probed.
func BenchmarkTick(b *testing.B) {
	const functions, podsEach = 10_000, 5
	before := heapInUse()
	w := newTestWeir(b, functions, podsEach, &fleet.Prober{Log: slog.New(slog.DiscardHandler)})
	b.Logf("%d functions with %d pods: %d MiB in use before the first request", functions, functions*podsEach, (heapInUse()-before)>>20)
	w.callAll(b, podsEach)
	b.Logf("after a request to every pod: %d MiB", (heapInUse()-before)>>20)
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	defer w.scaler.startWorkers(ctx)()
	w.scaler.tickAndWait(ctx)
	cpu := cpuTime()
	for b.Loop() {
		w.scaler.tickAndWait(ctx)
	}
	b.ReportMetric((cpuTime()-cpu).Seconds()/float64(b.N), "cpu-s/tick")
	if w.provider.writes > 0 {
		b.Errorf("%d changes of replicas, expected none under constant load", w.provider.writes)
	}
	for ref := range w.scaler.functions {
		if d := w.scaler.ownExplanation(ref); d.Started != podsEach || math.Abs(d.Stable-float64(2*podsEach)) >= 0.1 {
			b.Fatalf("%s: the decision does not match the counters: %+v", ref, d)
		}
	}
	w.readAsPeer(b)
	w.readMetrics(b)
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	b.ReportMetric(float64(m.Sys-m.HeapReleased)/(1<<20), "MiB-from-system")
	b.ReportMetric(float64(heapInUse()-before)/(1<<20), "MiB-in-use")
	runtime.KeepAlive(w)
}

// readAsPeer reads the gateway's demand, as the leader reads it from every other instance in
// each tick.
func (w *testWeir) readAsPeer(b *testing.B) {
	b.Helper()
	mux := http.NewServeMux()
	mux.Handle(contract.PeerDemandReportPath, w.api.LoadReportHandler())
	server := httptest.NewServer(mux)
	defer server.Close()
	read := func() float64 {
		cpu := cpuTime()
		reports, complete, err := w.scaler.peers.Read(b.Context(), []string{server.Listener.Addr().String()})
		if err != nil || !complete || len(reports) != 1 || len(reports[0].Functions) != len(w.refs) {
			b.Errorf("%d reports, complete %v, %v", len(reports), complete, err)
		}
		return (cpuTime() - cpu).Seconds()
	}
	b.ReportMetric(read(), "cpu-s/peer-full") // once a minute
	// Functions that were called in the last seconds are reported once more; then
	// nothing changes.
	for range 8 {
		time.Sleep(time.Second)
		b.ReportMetric(read(), "cpu-s/peer")
	}
}

// readMetrics reads weir's own metrics as Prometheus would.
func (w *testWeir) readMetrics(b *testing.B) {
	b.Helper()
	response := httptest.NewRecorder()
	w.gateway.MetricsHandler(w.scaler.Metrics()...).ServeHTTP(response, httptest.NewRequest("GET", "/metrics", nil))
	b.Logf("weir's own metrics: %d, %d MiB", response.Code, response.Body.Len()>>20)
}

// BenchmarkWake measures a request to a function that is scaled to zero, as the only
// function and together with 10,000 functions with 50,000 pods, while the autoscaler
// runs. The ratio is the median over all rounds.
func BenchmarkWake(b *testing.B) {
	const functions, podsEach = 10_000, 5
	single, full := newTestWeir(b, 0, podsEach, nil), newTestWeir(b, functions, podsEach, nil)
	full.callAll(b, 1)
	var medians [2][]float64
	var ratios []float64
	wakes := 0
	for b.Loop() {
		for i, w := range []*testWeir{single, full} {
			took := w.wakeRepeatedly(b)
			wakes += len(took)
			medians[i] = append(medians[i], median(took))
		}
		n := len(ratios)
		ratios = append(ratios, medians[1][n]/medians[0][n])
	}
	b.ReportMetric(median(medians[0]), "single-µs")
	b.ReportMetric(median(medians[1]), "full-µs")
	b.ReportMetric(float64(wakes), "wakes")
	b.ReportMetric(median(ratios), "ratio")
}

// wakeRepeatedly wakes one function repeatedly for two ticks, and returns the latencies in
// microseconds.
func (w *testWeir) wakeRepeatedly(b *testing.B) (took []float64) {
	b.Helper()
	ref := function.Ref{Name: "scaled-to-zero", Namespace: "ns"}
	w.provider.mu.Lock()
	w.provider.put(function.Function{Ref: ref, Kind: function.KindDeployment, Spec: function.Spec{Min: 1, Max: 20, ScaleToZero: true, ZeroAfter: time.Minute}}, 0)
	w.provider.mu.Unlock()
	ctx, stop := context.WithCancel(b.Context())
	stopped := make(chan error, 1)
	scaler := w.newScaler()
	go func() { stopped <- scaler.Run(ctx) }()
	defer func() { stop(); <-stopped }()
	handler := w.api
	for begin := time.Now(); time.Since(begin) < 2*TickInterval+TickInterval/5; {
		if err := w.provider.Scale(ctx, ref, 0, ""); err != nil {
			b.Fatal(err)
		}
		response, request := httptest.NewRecorder(), httptest.NewRequest("GET", "/function/"+ref.Name, nil)
		sent := time.Now()
		handler.ServeHTTP(response, request)
		took = append(took, float64(time.Since(sent).Microseconds()))
		if response.Code != http.StatusOK {
			b.Fatalf("%d %s", response.Code, response.Body)
		}
	}
	return took
}

// BenchmarkScrape measures one tick over 100 functions with 200 pods whose
// counters are read over HTTP from real watchdogs in another process. Each pod
// gets one request between two ticks.
func BenchmarkScrape(b *testing.B) {
	const functions, podsEach = 100, 2
	addrs, pid := startWatchdogs(b, functions*podsEach)
	f := fleet.New(fleet.Config{})
	for i := range functions {
		fn := &function.Function{
			Ref: function.Ref{Name: fmt.Sprintf("function-%d", i), Namespace: "ns"}, Kind: function.KindDeployment,
			Spec:     function.Spec{Min: podsEach, Max: 20, Type: function.ScaleTypeCapacity, Target: 4, Proportion: 1},
			Replicas: podsEach, Version: "1", Created: time.Now().Add(-time.Hour),
		}
		for j := range podsEach {
			name := fmt.Sprintf("%s-%d", fn.Name, j)
			addr := addrs[i*podsEach+j]
			fn.Pods = append(fn.Pods, function.Pod{Name: name, UID: name, Addr: addr[0], MetricsAddr: addr[1], Ready: true, Created: fn.Created})
		}
		f.Put(fn)
		for _, p := range f.Get(fn.Ref).Pods() {
			p.SetStatus(started)
		}
	}
	f.MarkSynced()
	scraper := scrape.New()
	defer scraper.Close()
	a := New(Config{Fleet: f, Provider: &fakeProvider{fleet: f}, Counters: scraper, Log: slog.New(slog.DiscardHandler),
		LocalDemand: func() fleet.DemandReport { return fleet.DemandReport{Gateway: "own", Now: time.Now()} }})
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	defer a.startWorkers(ctx)()
	var took []float64
	var cpu, podCPU time.Duration
	for b.Loop() {
		b.StopTimer()
		callEach(b, addrs)
		begin, cpuBefore, podCPUBefore := time.Now(), cpuTime(), cpuTimeOf(b, pid)
		b.StartTimer()
		a.tickAndWait(ctx)
		took = append(took, time.Since(begin).Seconds()*1e3)
		cpu, podCPU = cpu+cpuTime()-cpuBefore, podCPU+cpuTimeOf(b, pid)-podCPUBefore
	}
	for ref, t := range a.functions {
		snapshot := a.meter.Read(ctx, time.Now(), measure.Input{Entry: f.Get(ref)}, t.history)
		if pods := snapshot.PreviousCounters(); len(pods) != podsEach {
			b.Fatalf("%s: %d of %d pods were read", ref, len(pods), podsEach)
		}
		for uid, c := range snapshot.PreviousCounters() {
			if c.Requests < float64(len(took)) || c.InFlightSeconds <= 0 || c.LastStart.IsZero() {
				b.Fatalf("%s after %d requests: %+v", uid, len(took), c)
			}
		}
	}
	b.ReportMetric(median(took), "median-ms/tick")
	b.ReportMetric(slices.Max(took), "worst-ms/tick")
	b.ReportMetric(cpu.Seconds()*1e3/float64(len(took)), "cpu-ms/tick")
	b.ReportMetric(podCPU.Seconds()*1e3/float64(len(took)), "pods-cpu-ms/tick")
}

// watchdogsArg, as the first argument of the test binary, makes it run the given
// number of watchdogs instead of tests.
const watchdogsArg = "run-watchdogs"

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == watchdogsArg {
		os.Exit(runWatchdogs(os.Args[2]))
	}
	os.Exit(m.Run())
}

// runWatchdogs runs n watchdogs whose handlers take 2 ms, prints the addresses
// of each (function, metrics), and returns when stdin is closed.
func runWatchdogs(n string) int {
	number, err := strconv.Atoi(n)
	if err != nil {
		return 2
	}
	for range number {
		cfg := watchdog.DefaultConfig(watchdog.ModeInproc)
		cfg.Port, cfg.MetricsPort, cfg.MaxInflight = 0, 0, 5
		cfg.SuppressLock, cfg.HealthcheckInterval = true, 0
		cfg.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(2 * time.Millisecond) })
		w, err := watchdog.New(cfg)
		if err == nil {
			w.Stdout, w.Stderr = io.Discard, io.Discard
			err = w.Listen()
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		go func() { _ = w.Run(context.Background()) }()
		fmt.Printf("127.0.0.1:%d 127.0.0.1:%d\n", w.Port(), w.MetricsPort())
	}
	_, _ = io.Copy(io.Discard, os.Stdin)
	return 0
}

// startWatchdogs runs n watchdogs in another process, and returns their
// addresses and its pid.
func startWatchdogs(b *testing.B, n int) (addrs [][2]string, pid int) {
	b.Helper()
	self, err := os.Executable()
	if err != nil {
		b.Fatal(err)
	}
	cmd := exec.Command(self, watchdogsArg, strconv.Itoa(n))
	stdin, err := cmd.StdinPipe() // closed when this process exits, even after a crash
	if err != nil {
		b.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = stdin.Close(); _ = cmd.Wait() })
	for lines := bufio.NewScanner(stdout); len(addrs) < n; {
		if !lines.Scan() {
			b.Fatalf("%d of %d watchdogs started: %v", len(addrs), n, lines.Err())
		}
		addr, metrics, _ := strings.Cut(lines.Text(), " ")
		addrs = append(addrs, [2]string{addr, metrics})
	}
	return addrs, cmd.Process.Pid
}

// callEach sends one request to every watchdog.
func callEach(b *testing.B, addrs [][2]string) {
	b.Helper()
	for _, addr := range addrs {
		conn, err := net.Dial("tcp4", addr[0])
		if err != nil {
			b.Fatal(err)
		}
		_, err = io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
		if err != nil {
			b.Fatal(err)
		}
		response, err := io.ReadAll(conn)
		if err != nil || !strings.HasPrefix(string(response), "HTTP/1.1 200") {
			b.Fatalf("%q, %v", response, err)
		}
		_ = conn.Close()
	}
}

// startWorkers starts the workers that Run also starts. The returned function stops them.
func (a *Autoscaler) startWorkers(ctx context.Context) (stop func()) {
	for range evaluationWorkers {
		a.busy.Go(func() {
			for j := range a.evaluations {
				a.evaluate(ctx, j)
			}
		})
	}
	return func() { close(a.evaluations); a.busy.Wait() }
}

// tickAndWait returns when every function has been evaluated.
func (a *Autoscaler) tickAndWait(ctx context.Context) {
	a.tick(ctx)
	a.mu.Lock()
	all := slices.Collect(maps.Values(a.functions))
	a.mu.Unlock()
	for _, t := range all {
		for t.busy.Load() {
			time.Sleep(100 * time.Microsecond)
		}
	}
}

// heapInUse returns the memory in use after garbage collection.
func heapInUse() uint64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc + m.StackInuse
}

// cpuTime returns the CPU time used by this process.
func cpuTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// cpuTimeOf returns the CPU time used by another process.
func cpuTimeOf(b *testing.B, pid int) time.Duration {
	b.Helper()
	var t unix.Timespec
	// The id of a process's CPU clock, as clock_getcpuclockid(3) computes it.
	if err := unix.ClockGettime(int32(^pid<<3|2), &t); err != nil {
		b.Fatal(err)
	}
	return time.Duration(t.Nano())
}

func median(values []float64) float64 {
	return slices.Sorted(slices.Values(values))[len(values)/2]
}
