package guard

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/test/support/programtest"
)

// fakeSource returns the samples that the test sets.
type fakeSource struct {
	block chan struct{} // if not nil, read waits for it

	mu      sync.Mutex
	samples []resource.Sample
	err     error
	count   int
}

func (f *fakeSource) reads() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.count
}

func (f *fakeSource) set(used, limit uint64) { f.setAll(resource.Sample{Used: used, Limit: limit}) }

func (f *fakeSource) setAll(s ...resource.Sample) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.samples, f.err = s, nil
}

func (f *fakeSource) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
}

func (f *fakeSource) Read(dst []resource.Sample) ([]resource.Sample, error) {
	if f.block != nil {
		<-f.block
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count++
	return append(dst, f.samples...), f.err
}

type fakeLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *fakeLog) printf(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, fmt.Sprintf(format, args...))
}

// with returns the number of lines that contain text.
func (l *fakeLog) with(text string) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, line := range l.lines {
		if strings.Contains(line, text) {
			n++
		}
	}
	return n
}

func (l *fakeLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.lines, "\n")
}

func threshold(t *testing.T, text string) resource.Threshold {
	t.Helper()
	m, err := resource.ParseThreshold(text)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// runGuard runs a Guard with these monitors in the current bubble.
func runGuard(t *testing.T, monitors ...*resourceMonitor) (*Guard, *fakeLog) {
	t.Helper()
	g, l := New(Config{}), new(fakeLog)
	g.Log = l.printf
	for _, m := range monitors {
		s := g.samplers[0]
		if m.kind == Disk {
			s = g.samplers[1]
		}
		s.monitors = append(s.monitors, m)
	}
	alarm := time.AfterFunc(time.Hour, g.RequestSample)
	g.SetAlarm = func(d time.Duration) {
		if alarm.Stop(); d > 0 {
			alarm.Reset(d)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { g.Run(ctx); close(done) }()
	t.Cleanup(func() { cancel(); <-done })
	synctest.Wait()
	return g, l
}

// enter starts a request if the guard allows that, and otherwise returns nil.
func enter(g *Guard) *Ticket {
	defer g.LoadChanged()
	return try(g, Request{Method: "POST", Path: "/"}, time.Now())
}

// get takes a path, or another method and a path.
func get(path string) Request {
	if method, path, ok := strings.Cut(path, " "); ok {
		return Request{Method: method, Path: path}
	}
	return Request{Method: "GET", Path: path}
}

func try(g *Guard, r Request, now time.Time) *Ticket {
	t := g.Gate.NewTicket(r, now)
	if lacks, _ := g.Gate.TryStart(t, now); lacks != "" {
		g.Gate.Release(t, now)
		return nil
	}
	return t
}

func allowed(g *Guard) capacity {
	g.Gate.mu.Lock()
	defer g.Gate.mu.Unlock()
	return g.Gate.allowed
}

// look lets d pass, and then does what the watchdog does before it reads a result.
func look(g *Guard, d time.Duration) {
	if advance(d); g.NeedsSample(time.Now(), false) {
		_ = g.WaitForSample(context.Background())
	}
}

// advance lets d pass and waits for all samples taken in that time.
func advance(d time.Duration) { time.Sleep(d); synctest.Wait() }

// maxReaction is the documented time from crossing a threshold to rejections.
const maxReaction = 250 * time.Millisecond

func TestGuardTripsAndClears(t *testing.T) {
	for _, c := range []struct {
		kind ResourceKind
		free bool
		// used of 1000: well below, just below and at the threshold, and where the
		// guard clears.
		low, below, at, clear uint64
	}{
		{Memory, false, 100, 899, 900, 800},
		{FileDescriptors, false, 100, 899, 900, 800},
		{Processes, false, 100, 899, 900, 800},
		{Disk, true, 100, 900, 901, 887}, // 100 of 1000 must be free; clears at 112.5
	} {
		t.Run(string(c.kind), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				source := new(fakeSource)
				source.set(c.low, 1000)
				m := &resourceMonitor{kind: c.kind, name: "it", threshold: threshold(t, "90%"), source: source, free: c.free}
				if c.free {
					m.threshold = threshold(t, "10%")
				}
				g, l := runGuard(t, m)
				running := enter(g)
				wantMax := func(want int) {
					t.Helper()
					if got := allowed(g).running; got != want {
						t.Fatalf("%d requests may run, want %d, with %v", got, want, source.samples)
					}
				}
				wantMax(unlimited)
				source.set(c.below, 1000)
				advance(time.Second)
				wantMax(unlimited)
				source.set(c.at, 1000)
				advance(maxReaction)
				wantMax(0)
				if r := allowed(g).resource; r != c.kind {
					t.Errorf("limited by %s", r)
				}
				if r, since, ok := g.Tripped(); !ok || r != c.kind || time.Since(since) > maxReaction {
					t.Errorf("Tripped() = %v, %v, %v", r, since, ok)
				}
				source.set(c.clear, 1000)
				advance(500 * time.Millisecond)
				wantMax(0) // for minTripTime
				advance(time.Second)
				wantMax(unlimited)
				if _, _, ok := g.Tripped(); ok {
					t.Error("still tripped")
				}
				source.set(c.at, 1000)
				advance(time.Second)
				source.set((c.clear+c.at)/2, 1000) // stays tripped between the two
				advance(10 * time.Second)
				wantMax(0)
				if n := l.with("rejecting requests"); n != 1 {
					t.Errorf("%d messages about trips within seconds:\n%s", n, l)
				}
				g.Gate.Release(running, time.Now()) // the usage is then the handler's own
				advance(maxReaction)
				wantMax(unlimited)
			})
		})
	}
}

// If the handler alone uses more memory than the threshold, one request at a time
// is accepted. This is logged once.
func TestGuardAcceptsSingleRequestWithoutMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := new(fakeSource)
		source.set(990, 1000)
		g, l := runGuard(t, &resourceMonitor{kind: Memory, name: "memory", threshold: threshold(t, "90%"), source: source})
		look(g, time.Minute)
		if first, second := enter(g), enter(g); first == nil || second != nil {
			t.Errorf("tickets: %v, %v", first, second)
		}
		if n := l.with("one request at a time"); n != 1 {
			t.Errorf("logged %d times:\n%s", n, l)
		}
	})
}

// The cgroups above ours count as well, and changed limits apply immediately.
func TestGuardWithNestedLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := new(fakeSource)
		source.setAll(resource.Sample{Used: 100, Limit: 0}, resource.Sample{Used: 500, Limit: 1000})
		g, _ := runGuard(t, &resourceMonitor{kind: Processes, name: "it", threshold: threshold(t, "90%"), source: source})
		if got := g.Usage()[Processes]; got != 0.5 {
			t.Errorf("usage %v", got)
		}
		source.setAll(resource.Sample{Used: 100, Limit: 0}, resource.Sample{Used: 950, Limit: 1000})
		look(g, maxReaction)
		if allowed(g).running != 0 {
			t.Error("accepts requests although the cgroup above is full")
		}
		source.setAll(resource.Sample{Used: 100, Limit: 105}, resource.Sample{Used: 950, Limit: 2000})
		look(g, 10*time.Second)
		if allowed(g).running != 0 || g.Usage()[Processes] < 0.95 {
			t.Error("accepts requests above a lowered limit")
		}
		source.setAll(resource.Sample{Used: 100, Limit: 1050}, resource.Sample{Used: 950, Limit: 2000})
		look(g, 10*time.Second)
		if allowed(g).running != unlimited {
			t.Error("rejects requests below a raised limit")
		}
	})
}

// An absolute threshold applies only to our own cgroup.
func TestGuardWithAbsoluteThreshold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := new(fakeSource)
		source.setAll(resource.Sample{Used: 899, Limit: 0}, resource.Sample{Used: 5000, Limit: 10000})
		g, _ := runGuard(t, &resourceMonitor{kind: Processes, name: "it", threshold: threshold(t, "900"), source: source})
		look(g, time.Second)
		if allowed(g).running != unlimited {
			t.Error("rejects requests below the threshold")
		}
		if usage, ok := g.Usage()[Processes]; ok && usage != 0 {
			t.Errorf("usage %v of an unknown limit", usage)
		}
		source.set(900, 0)
		look(g, maxReaction)
		if allowed(g).running != 0 {
			t.Error("accepts requests at the threshold")
		}
	})
}

// A resource that cannot be read or has no limit does not limit requests.
func TestGuardWithUnreadableSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, empty := new(fakeSource), new(fakeSource)
		empty.fail(resource.ErrNoData)
		source.set(950, 1000)
		g, l := runGuard(t,
			&resourceMonitor{kind: Processes, name: "processes", threshold: threshold(t, "90%"), source: source},
			&resourceMonitor{kind: FileDescriptors, name: "descriptors", threshold: threshold(t, "90%"), source: empty})
		if allowed(g).running != 0 {
			t.Fatal("did not trip")
		}
		source.fail(errors.New("pids.current: unexpected content"))
		look(g, time.Minute)
		if allowed(g).running != unlimited || len(g.Usage()) != 0 {
			t.Errorf("%d requests may run, usage %v", allowed(g).running, g.Usage())
		}
		if _, _, ok := g.Tripped(); ok {
			t.Error("tripped without a sample")
		}
		if n := l.with("pids.current: unexpected content"); n != 1 {
			t.Errorf("logged %d times:\n%s", n, l)
		}
		if l.with("descriptors") != 0 {
			t.Errorf("logged that there is no data:\n%s", l)
		}
		source.set(100, 1000)
		look(g, time.Second)
		if got := g.Usage()[Processes]; got != 0.1 {
			t.Errorf("usage %v after the source works again", got)
		}
		source.set(0, 0)
		look(g, time.Second)
		if allowed(g).running != unlimited || len(g.Usage()) != 0 {
			t.Error("limits requests without a limit of the resource")
		}
	})
}

func TestGuardLogIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := new(fakeSource)
		g, l := runGuard(t, &resourceMonitor{kind: Processes, name: "it", threshold: threshold(t, "90%"), source: source})
		for range 100 {
			source.set(950, 1000)
			look(g, 1500*time.Millisecond)
			source.set(100, 1000)
			look(g, 1500*time.Millisecond)
		}
		if n := len(l.lines); n < 20 || n > 2*300/10+2 {
			t.Errorf("%d messages in five minutes", n)
		}
	})
}

// A disk that does not respond delays neither the other guards nor the end of Run.
func TestGuardWithUnresponsiveDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, source := &fakeSource{block: make(chan struct{})}, new(fakeSource)
		t.Cleanup(func() { close(disk.block) }) // after Run has returned
		source.set(950, 1000)
		g, _ := runGuard(t,
			&resourceMonitor{kind: Processes, threshold: threshold(t, "90%"), source: source},
			&resourceMonitor{kind: Disk, threshold: threshold(t, "1%"), free: true, source: disk})
		if allowed(g).running != 0 {
			t.Error("the other guards wait for the disk")
		}
		advance(time.Second + maxSampleAge/2)
		start := time.Now()
		if err := g.WaitForSample(t.Context()); err != nil || time.Since(start) >= diskSampleTimeout {
			t.Errorf("a further sample took %s: %v", time.Since(start), err)
		}
	})
}

func TestWaitForSample(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := new(fakeSource)
		source.set(100, 1000)
		g, _ := runGuard(t, &resourceMonitor{kind: Processes, name: "it", threshold: threshold(t, "90%"), source: source})
		start, reads := time.Now(), source.reads()
		for range 10 {
			var all sync.WaitGroup
			for range 20 {
				all.Go(func() {
					if err := g.WaitForSample(t.Context()); err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
		}
		if took := time.Since(start); took < 9*minInterval || took > 10*minInterval {
			t.Errorf("ten requested samples took %s", took)
		}
		if n := source.reads() - reads; n != 10 {
			t.Errorf("%d samples for ten groups of requests", n)
		}
		ctx, cancel := context.WithCancelCause(t.Context())
		disconnected := errors.New("client disconnected")
		cancel(disconnected)
		if err := g.WaitForSample(ctx); err != disconnected && err != nil {
			t.Error(err)
		}
	})
}

// Resources that are off or have not been sampled do not limit requests.
func TestGuardWithConfig(t *testing.T) {
	for _, c := range []struct {
		name string
		Config
	}{
		{"all off", Config{}},
		{"memory", Config{MaxMemory: threshold(t, "100%")}},
		{"disk", Config{MinFreeDisk: threshold(t, "1"), DiskPath: t.TempDir()}},
	} {
		t.Run(c.name, func(t *testing.T) {
			g := New(c.Config)
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan struct{})
			go func() { g.Run(ctx); close(done) }()
			if err := g.WaitForSample(ctx); err != nil {
				t.Error(err)
			}
			if c.name != "all off" {
				programtest.Eventually(t, "a first sample", func() bool { return len(g.Usage()) > 0 })
			}
			limit := allowed(g)
			if limit.running == 0 || limit.running < unlimited && limit.resource != Memory || c.name == "all off" && limit.running != unlimited {
				t.Errorf("%d requests may run because of %s", limit.running, limit.resource)
			}
			cancel()
			<-done
		})
	}
}
