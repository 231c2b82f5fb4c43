package guard

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/test/support/programtest"
)

const mib = 1 << 20

// containerModel simulates a container of 256 MiB and its clients around a real Guard, in steps of one millisecond.
type containerModel struct {
	base float64

	// Requests: the memory of a request at a given age (nil: always its size), its duration and its size.
	need     func(r *modelRequest, age time.Duration) float64
	duration func() time.Duration
	size     func() float64
	heap     func(live float64) float64 // the usage above base, if it is not what the requests need now
	endless  bool
	path     func() string
	// length is that of the next body, which arrives at bytesPerSecond, or at once if that is 0.
	length, bytesPerSecond int64
	chunked                bool
	slowHandler            bool   // the handler sets that pace, and not the client
	body                   int64  // the length for which size is called
	current                string // the path of the request for which size and duration are called

	// pause is the time that a client waits after a response.
	pause  func() time.Duration
	random *rand.Rand

	guard      *Guard
	memory     fakeSource
	now        time.Time
	nextSample time.Time
	running    []modelRequest
	waiting    []*Ticket
	clients    []time.Time // when each idle client sends its next request

	peak                        float64
	started, finished, rejected int
	ran, waited                 time.Duration // sums over all requests
}

type modelRequest struct {
	ticket     *Ticket
	size       float64
	start, end time.Time
}

func always[T any](v T) func() T { return func() T { return v } }

func newContainerModel(seed int) *containerModel {
	threshold, _ := resource.ParseThreshold("90%")
	m := &containerModel{path: always("/"),
		base: 22 * mib, now: time.Unix(1000, 0), random: rand.New(rand.NewPCG(1, uint64(seed))),
		size: always(50.0 * mib), duration: always(500 * time.Millisecond), pause: always(time.Duration(0)),
		guard: New(Config{MaxMemory: threshold, Defaults: map[ResourceKind]bool{Memory: true}}),
	}
	m.guard.samplers[0].monitors[0].source, m.guard.Quiet = &m.memory, always(true)
	return m
}

func (m *containerModel) used() (used float64) {
	for i := range m.running {
		if r := &m.running[i]; m.need == nil {
			used += r.size
		} else {
			used += m.need(r, m.now.Sub(r.start))
		}
	}
	if m.heap != nil {
		used = m.heap(used)
	}
	return m.base + used
}

// run adds clients, and lets d pass.
func (m *containerModel) run(clients int, d time.Duration) {
	m.clients = append(m.clients, make([]time.Time, clients)...)
	gate := &m.guard.Gate
	for end := m.now.Add(d); m.now.Before(end); m.now = m.now.Add(time.Millisecond) {
		used := m.used()
		if m.peak = max(m.peak, used); !m.now.Before(m.nextSample) {
			load := gate.currentLoad()
			m.memory.set(uint64(used), 256*mib)
			m.guard.samplers[0].sample(m.now)
			interval := min(m.guard.planNextSample(m.now, load), maxSampleAge)
			m.nextSample = m.now.Add(interval/2 + time.Duration(m.random.Int64N(int64(interval))))
		}
		m.running = slices.DeleteFunc(m.running, func(r modelRequest) bool {
			m.receive(r)
			if m.now.Before(r.end) {
				return false
			}
			gate.Release(r.ticket, m.now)
			m.finished++
			m.clients = append(m.clients, m.now.Add(m.pause()))
			return true
		})
		m.waiting = slices.DeleteFunc(m.waiting, m.decided)
		idle := len(m.clients)
		m.clients = slices.DeleteFunc(m.clients, func(next time.Time) bool { return !m.now.Before(next) })
		for range idle - len(m.clients) {
			m.send(m.path())
		}
		m.ran += time.Duration(len(m.running)) * time.Millisecond
		m.waited += time.Duration(len(m.waiting)) * time.Millisecond
	}
}

func (m *containerModel) send(path string) {
	if t := m.guard.Gate.NewTicket(m.withBody(get(path)), m.now); !m.decided(t) {
		m.waiting, m.nextSample = append(m.waiting, t), wait.Earlier(m.nextSample, m.now.Add(minInterval))
	}
}

func (m *containerModel) decided(t *Ticket) bool {
	switch lacks, mayWait := m.guard.Gate.TryStart(t, m.now); {
	case lacks == "":
		m.started, m.current, m.body = m.started+1, t.Path, t.Length
		if t.Body != nil {
			m.body = t.Body.length
		}
		if m.endless {
			t.MarkEndlessStream()
		}
		m.running = append(m.running, modelRequest{t, m.size(), m.now, m.now.Add(m.duration())})
	case !mayWait || m.now.Sub(t.joined) > 30*time.Second:
		m.guard.Gate.Release(t, m.now)
		m.rejected++
		m.clients = append(m.clients, m.now.Add(100*time.Millisecond))
	default:
		return false
	}
	return true
}

// names returns paths in which %s is a different word each time.
func (m *containerModel) names(format string) func() string {
	return func() string {
		word := make([]byte, 8)
		for i := range word {
			word[i] = byte('a' + m.random.IntN(26))
		}
		return fmt.Sprintf(format, word)
	}
}

// browse sends many quick requests that need nothing.
func (m *containerModel) browse(path func() string) {
	oldSize, oldDuration, oldPath := m.size, m.duration, m.path
	m.size, m.duration, m.path = always(0.0), always(10*time.Millisecond), path
	m.run(10, 2*time.Second)
	m.pause = always(time.Hour)
	m.run(0, time.Second)
	m.size, m.duration, m.path, m.pause = oldSize, oldDuration, oldPath, always(time.Duration(0))
	m.ran, m.waited = 0, 0
}

// once runs one request alone.
func (m *containerModel) once(size float64, d time.Duration) {
	oldSize, oldDuration, oldPause := m.size, m.duration, m.pause
	m.size, m.duration, m.pause = always(size), always(d), always(time.Hour)
	m.run(1, d+2*time.Second)
	m.size, m.duration, m.pause = oldSize, oldDuration, oldPause
}

// open starts a request that never ends and needs nothing.
func (m *containerModel) open() *Ticket {
	m.run(0, time.Second)
	return try(m.guard, get("/events"), m.now)
}

func (m *containerModel) between(from, to time.Duration) func() time.Duration {
	return func() time.Duration { return from + time.Duration(m.random.Int64N(int64(to-from))) }
}

// Unless a case changes that, each request needs 50 MiB, so that four fit.
//
//test:model
//test:slow
//test:simulation
func TestEstimatePreventsOutOfMemory(t *testing.T) {
	growing := func(r *modelRequest, age time.Duration) float64 {
		return r.size * min(1, age.Seconds()/r.end.Sub(r.start).Seconds())
	}
	twoRoutes := func(m *containerModel, size float64) {
		m.size, m.duration = always(size*mib), m.between(300*time.Millisecond, 900*time.Millisecond)
		m.path = func() string { return []string{"POST /resize", "POST /convert"}[m.random.IntN(2)] }
	}
	late := func(delay time.Duration) func(m *containerModel) {
		return func(m *containerModel) {
			m.duration = always(delay + delay/2)
			m.need = func(r *modelRequest, age time.Duration) float64 { return r.size * float64(age/delay) }
			if delay > firstUsageSettleTime { // a cold server that waits that long looks like one that needs nothing
				m.once(m.size(), m.duration())
			}
		}
	}
	for name, c := range map[string]struct {
		set     func(m *containerModel)
		minMean float64
	}{
		"allocated at once":                     {func(*containerModel) {}, 3},
		"only two fit":                          {func(m *containerModel) { m.size = always(100.0 * mib) }, 1.6},
		"only one fits":                         {func(m *containerModel) { m.size = always(150.0 * mib) }, 0.9},
		"long, and only one fits":               {func(m *containerModel) { m.size, m.duration = always(150.0*mib), always(15*time.Second) }, 0.9},
		"growing for half a second":             {func(m *containerModel) { m.need = growing }, 3},
		"growing for seconds":                   {func(m *containerModel) { m.need, m.duration = growing, m.between(time.Second, 10*time.Second) }, 2},
		"allocated after 300 ms":                {late(300 * time.Millisecond), 3},
		"allocated after 2 s":                   {late(2 * time.Second), 3},
		"allocated after 5 s":                   {late(5 * time.Second), 2},
		"20 ms each":                            {func(m *containerModel) { m.duration = always(20 * time.Millisecond) }, 3},
		"of different duration":                 {func(m *containerModel) { m.duration = m.between(time.Millisecond, time.Second) }, 2},
		"bursts":                                {func(m *containerModel) { m.pause = always(10 * time.Second) }, 0.5},
		"after a light request":                 {func(m *containerModel) { m.once(0, time.Second); m.size = always(100.0 * mib) }, 1.6},
		"beside an event stream":                {func(m *containerModel) { m.open().MarkEndlessStream() }, 3},
		"beside a long poll":                    {func(m *containerModel) { m.open(); m.run(0, 5*time.Second) }, 2},
		"event streams":                         {func(m *containerModel) { m.endless, m.duration = true, always(10*time.Second) }, 3},
		"after another route":                   {func(m *containerModel) { m.browse(always("/list")); m.size = always(150.0 * mib) }, 0.9},
		"after a route with the same beginning": {func(m *containerModel) { m.browse(always("/api/users/7")); m.path = always("/api/users/7/export") }, 3},
		"two routes in turn":                    {func(m *containerModel) { twoRoutes(m, 130) }, 0.8},
		"two routes together":                   {func(m *containerModel) { twoRoutes(m, 50) }, 1.5},
		"after preflights":                      {func(m *containerModel) { m.browse(always("OPTIONS /a")); m.path = always("POST /a") }, 3},
		"after other files":                     {func(m *containerModel) { m.browse(always("/style.css")); m.path = m.names("/%s.pdf") }, 3},
		"several new routes":                    {func(m *containerModel) { m.path, m.size = m.names("POST /%s"), always(130.0*mib) }, 0.8},
		"after a scanner":                       {func(m *containerModel) { m.browse(m.names("/%s")); m.size = always(150.0 * mib) }, 0.9},
		"names, after a scanner":                {func(m *containerModel) { m.browse(m.names("/%s")); m.path = m.names("/thumb/%s") }, 3},
		"a name at the end":                     {func(m *containerModel) { m.path, m.size = m.names("/thumb/%s"), always(150.0*mib) }, 0.9},
		"a name at the beginning":               {func(m *containerModel) { m.path, m.size = m.names("/%s/thumb"), always(150.0*mib) }, 0.9},
		"only a name":                           {func(m *containerModel) { m.path = m.names("/%s") }, 2},
		"event streams that allocate late": {func(m *containerModel) {
			m.endless, m.duration = true, always(10*time.Second)
			m.need = func(r *modelRequest, age time.Duration) float64 { return r.size * float64(min(1, 3*age/time.Second)) }
		}, 1.5},
		"kept by the heap": {func(m *containerModel) {
			heap := 0.0
			m.heap = func(live float64) float64 { heap = max(heap, live); return heap }
		}, 2},
		"10 or 40 MiB": {func(m *containerModel) {
			m.duration = m.between(300*time.Millisecond, 700*time.Millisecond)
			m.size = func() float64 {
				// If the first few were all small, the larger ones would be unpredictable.
				if m.started == 1 || m.started > 3 && m.random.IntN(2) == 0 {
					return 40 * mib
				}
				return 10 * mib
			}
		}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range programtest.Rounds(1, 1, 20) {
				const duration = 40 * time.Second
				m := newContainerModel(seed)
				c.set(m)
				m.run(20, duration)
				mean := m.ran.Seconds() / duration.Seconds()
				if m.peak > 256*mib || mean < c.minMean {
					t.Errorf("seed %d: peak %.0f MiB, %.2f running on average, want at least %.1f", seed, m.peak/mib, mean, c.minMean)
				}
			}
		})
	}
}

// A load that fits loses no request, and soon does not wait either.
//
//test:model
//test:slow
//test:simulation
func TestEstimateServesLightRequests(t *testing.T) {
	garbage := func(m *containerModel) {
		m.base, m.heap = 60*mib, func(float64) float64 { return float64(m.started%180) * mib }
	}
	model := func(m *containerModel) {
		m.heap = func(live float64) float64 { return live + float64(min(1, m.started))*140*mib }
	}
	for name, set := range map[string]func(m *containerModel){
		"40 ms":             func(*containerModel) {},
		"2 s":               func(m *containerModel) { m.duration = always(2 * time.Second) },
		"long polls":        func(m *containerModel) { m.duration = always(time.Hour) },
		"event streams":     func(m *containerModel) { m.endless, m.duration = true, always(time.Hour) },
		"garbage":           garbage,
		"names":             func(m *containerModel) { m.path = m.names("/item/%s") },
		"only names":        func(m *containerModel) { m.path = m.names("/%s") },
		"names and garbage": func(m *containerModel) { garbage(m); m.path = m.names("/%s") },
		"long polls of a new program": func(m *containerModel) {
			m.duration, m.heap = always(time.Hour), func(live float64) float64 { return live + float64(min(1, m.started))*12*mib }
		},
		"beside a hung request": func(m *containerModel) { m.once(150*mib, time.Second); m.open() },
		"garbage, random load": func(m *containerModel) {
			garbage(m)
			m.pause = m.between(0, time.Second)
		},
		"garbage, slow requests": func(m *containerModel) {
			garbage(m)
			m.duration = m.between(500*time.Millisecond, 1500*time.Millisecond)
		},
		"heap that grows to 93 %": func(m *containerModel) {
			m.heap = func(float64) float64 { return min(216*mib, float64(m.started)*mib) }
		},
		"model loaded by the first request": model,
		"model beside an event stream":      func(m *containerModel) { m.open().MarkEndlessStream(); model(m) },
		"model beside a long poll":          func(m *containerModel) { m.open(); m.run(0, 2*time.Second); model(m) },
		"after a heavy request":             func(m *containerModel) { m.once(150*mib, time.Second); m.duration = always(time.Second) },
		"short, after a heavy request":      func(m *containerModel) { m.once(150*mib, time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range programtest.Rounds(1, 1, 20) {
				m := newContainerModel(seed)
				m.size, m.duration = always(0.1*mib), m.between(30*time.Millisecond, 50*time.Millisecond)
				set(m)
				m.run(50, 30*time.Second)
				early := m.waited.Seconds() / (m.waited + m.ran).Seconds()
				m.ran, m.waited = 0, 0
				m.run(0, 10*time.Second)
				later := m.waited.Seconds() / (m.waited + m.ran).Seconds()
				t.Logf("seed %d: %d rejections; requests wait for %.0f %% of their time, and later for %.0f %%", seed, m.rejected, 100*early, 100*later)
				if m.rejected > 0 || later > 0.25 {
					t.Fail()
				}
			}
		})
	}
}

// Once it is certain that a burst does not fit, the clients learn that at once.
func TestEstimateRejectsWhatCannotFit(t *testing.T) {
	m := newContainerModel(0)
	m.size, m.duration = always(100.0*mib), always(2*time.Second)
	for range 5 {
		m.once(100*mib, 2*time.Second)
	}
	m.run(20, 50*time.Millisecond)
	if len(m.running) != 2 || len(m.waiting) != 2 || m.rejected != 16 {
		t.Errorf("%d run, %d wait, %d are rejected", len(m.running), len(m.waiting), m.rejected)
	}
	gate := &m.guard.Gate
	if _, mayWait := gate.TryStart(gate.NewTicket(Request{Method: "GET", Path: "/", Queues: true}, m.now), m.now); !mayWait {
		t.Error("rejected despite max_queue")
	}
	if reason := gate.UnreadyReason(false); !strings.HasPrefix(reason, "memory") {
		t.Errorf("the reason to be unready is %q", reason)
	}
}

//test:simulation
func TestFirstBurstOfSlowRequestsHardlyWaits(t *testing.T) {
	for _, format := range []string{"/slow%.0s", "/item/%s", "/%s/items", "/%s", "/%x", "/%s.jpg"} {
		for _, scanned := range []bool{false, true} {
			m := newContainerModel(0)
			if scanned {
				m.browse(m.names("/%s"))
			}
			m.path, m.size, m.duration = m.names(format), always(0.1*mib), always(5*time.Second)
			if m.run(200, 1500*time.Millisecond); len(m.running) != 200 || len(m.guard.Gate.estimate.byName) > maxRoutes {
				t.Errorf("%s, after a scan %t: %d run, on %d routes", format, scanned, len(m.running), len(m.guard.Gate.estimate.byName))
			}
		}
	}
}

func TestRoutesDoNotStarveEachOther(t *testing.T) {
	for _, c := range []struct {
		flood, single float64
		within        time.Duration
	}{{150, 0.1, time.Millisecond}, {0.1, 150, time.Millisecond}, {5, 150, 2 * time.Second}, {50, 150, 2 * time.Second}, {150, 100, 2 * time.Second}} {
		m := newContainerModel(0)
		m.once(c.single*mib, time.Second)
		started := false
		m.path, m.duration = always("/flood"), m.between(300*time.Millisecond, 900*time.Millisecond)
		m.size = func() float64 {
			if m.current == "/flood" {
				return c.flood * mib
			}
			started = true
			return c.single * mib
		}
		m.run(30, 10*time.Second)
		m.send("/")
		if m.run(0, c.within); !started || m.peak > 256*mib {
			t.Errorf("%+v: started %t, peak %.0f MiB", c, started, m.peak/mib)
		}
	}
}

func TestGuardSaysWhatFits(t *testing.T) {
	m, log := newContainerModel(0), new(fakeLog)
	m.guard.Log, m.path, m.size = log.printf, always("/api/con\nvert/17"), always(130.0*mib)
	m.run(3, 10*time.Second)
	if log.with("idle 22 MiB, GET /api/con%0Avert/* needs 130 MiB, so 1 fits into 256 MiB") != 1 {
		t.Error(log)
	}
	if idle, need := m.guard.Gate.MemoryEstimates(); math.Abs(idle-22*mib) > mib || math.Abs(need-130*mib) > mib {
		t.Errorf("idle %.0f, a request %.0f", idle, need)
	}
}

func TestNewPagePassesAJob(t *testing.T) {
	for _, page := range []string{"/", "/reports/list", "POST /cancel"} {
		m := newContainerModel(0)
		m.path, m.size, m.duration = always("/reports/export"), always(150.0*mib), always(time.Minute)
		m.run(3, 2*time.Second)
		if m.send(page); len(m.running) != 2 {
			t.Errorf("%s waits", page)
		}
	}
}

func TestWarmUpOfWatchdogDelaysNoRequest(t *testing.T) {
	// A larger watchdog holds bodies, which the requests need.
	for size, want := range map[float64]int{3 * mib: 40, 30 * mib: 1} {
		m := newContainerModel(0)
		began := m.now
		own := func() float64 { return size + 3*mib*m.now.Sub(began).Seconds() }
		m.heap, m.guard.WatchdogMemory = func(float64) float64 { return own() }, func() int64 { return int64(own()) }
		m.duration = always(5 * time.Second)
		if m.run(40, time.Second); len(m.running) != want {
			t.Errorf("%d requests run beside a watchdog that grows from %g MiB, want %d", len(m.running), size/mib, want)
		}
	}
}
