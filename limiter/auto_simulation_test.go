package limiter_test

import (
	"container/heap"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/limiter"
	"github.com/weir-run/weir/test/support/programtest"
)

// Compared with the best fixed limit, AutoLimit has at least minGoodput times as many
// successful responses and at most maxLatency times the p99, once the time settled has
// passed.
const (
	settled    = 30 * time.Second
	minGoodput = 0.9
	maxLatency = 2.0
)

const (
	second = time.Second
	milli  = time.Millisecond
)

// fixedLimits are the limits that AutoLimit is compared with.
var fixedLimits = []int{1, 4, 8, 12, 16, 32, 64, 200}

type autoCase struct {
	name string
	simulation
	// best is the best of fixedLimits. Cases without it, for which all fixed
	// limits are simulated, run only in make soak.
	best int
	// changes are the times at which the handler or the load changes. Each part
	// between two changes is compared with its own best limit.
	changes []time.Duration
	// after is the time from the start of a part until the guarantee holds;
	// settled if 0.
	after time.Duration
}

var autoCases = []autoCase{
	{name: "eight slots", best: 8, simulation: simulation{handler: slots(8, 10*milli), clients: always(40), length: 40 * second}},
	{name: "one request in ten takes 2 s", best: 200, simulation: simulation{handler: mixed(0, 5*milli, 2*second, 10), clients: always(200), length: 40 * second}},

	{name: "doubles beyond sixteen", simulation: simulation{handler: doubling(20*milli, 16, 8), clients: always(100)}},
	{name: "slow for a minute", simulation: simulation{
		handler: slowFor(8, 10*milli, 100*milli, 60*second, 120*second), clients: always(100), length: 180 * second,
	}, changes: []time.Duration{60 * second, 120 * second}},
	{name: "one slot", simulation: simulation{handler: slots(1, 10*milli), clients: always(64)}},
	{name: "fifty slots", simulation: simulation{handler: slots(50, 50*milli), clients: always(200)}},
	{name: "half the throughput beyond sixteen", simulation: simulation{handler: cliff(20*milli, 16), clients: always(100)}},
	{name: "no limit of its own", simulation: simulation{handler: unlimited(20 * milli), clients: always(64)}},
	{name: "0.2 ms", simulation: simulation{handler: unlimited(milli / 5), clients: always(2), length: 40 * second}},
	{name: "one request in two takes 2 s", simulation: simulation{handler: mixed(0, 5*milli, 2*second, 2), clients: always(200)}},
	{name: "one request in ten takes 2 s, 32 slots", simulation: simulation{
		handler: mixed(32, 5*milli, 2*second, 10), clients: always(100), length: 150 * second,
	}, after: 60 * second},
	{name: "5 s", simulation: simulation{handler: unlimited(5 * second), clients: always(100), length: 180 * second}, after: 60 * second},
	{name: "5 s, four slots", simulation: simulation{
		handler: slots(4, 5*second), clients: always(64), length: 420 * second, // a trial takes half a minute
	}, after: 90 * second},
	{name: "1 s, one slot", simulation: simulation{
		handler: slots(1, second), clients: always(64), length: 240 * second,
	}, after: 120 * second},
	{name: "capacity halves and doubles", simulation: simulation{
		handler: changing(10*milli, between(60*second, 120*second, 4, 8)), clients: always(100), length: 180 * second,
	}, changes: []time.Duration{60 * second, 120 * second}},
	{name: "capacity doubles and halves", simulation: simulation{
		handler: changing(10*milli, between(60*second, 120*second, 16, 8)), clients: always(100), length: 180 * second,
	}, changes: []time.Duration{60 * second, 120 * second}},
	{name: "one slot for a minute", simulation: simulation{
		handler: changing(10*milli, between(60*second, 120*second, 1, 8)), clients: always(100), length: 180 * second,
	}, changes: []time.Duration{60 * second, 120 * second}},
	{name: "load stops and returns", simulation: simulation{
		handler: slots(8, 10*milli), clients: between(40*second, 3600*second, 0, 100), length: 3640 * second,
	}, changes: []time.Duration{3600 * second}, after: 10 * second},
	{name: "load of half the capacity", simulation: simulation{handler: slots(8, 10*milli), rate: always(400.)}},
	{name: "load of 1.2 times the capacity", simulation: simulation{handler: slots(8, 10*milli), rate: always(960.)}},
	{name: "load of ten times the capacity", simulation: simulation{handler: doubling(20*milli, 16, 8), rate: always(8000.)}},
	{name: "timeouts", simulation: simulation{handler: slots(8, 100*milli), clients: always(100), timeout: 300 * milli}},
}

//test:model
func TestAutoLimitComparedWithFixedLimits(t *testing.T) {
	for _, c := range autoCases {
		t.Run(c.name, func(t *testing.T) {
			if c.best == 0 {
				programtest.SkipUnlessSoak(t)
			}
			t.Parallel()
			c.compare(t)
		})
	}
}

func (c autoCase) compare(t *testing.T) {
	limits := fixedLimits
	if c.best > 0 && !programtest.Soak {
		limits = []int{c.best}
	}
	fixed := map[int]*simulation{}
	for _, limit := range limits {
		fixed[limit] = c.with(simulation{limit: limit}).run(t)
	}
	auto := c.with(simulation{}).run(t)
	after := settled
	if c.after > 0 {
		after = c.after
	}
	from := time.Duration(0)
	for _, to := range append(c.changes, auto.length) {
		best, limit := bestOf(fixed, from+after, to)
		got := auto.results(from+after, to)
		text := fmt.Sprintf("from %v: best fixed limit %d: %v; auto: %v: %.2f of the goodput, %.2f times the p99",
			from, limit, best, got, got.rate/best.rate, float64(got.p99)/float64(best.p99))
		if got.meets(best) {
			t.Log(text)
		} else {
			t.Errorf("%s\n%s", text, auto.history())
		}
		from = to
	}
}

// with returns s with the handler and the load of c.
func (c autoCase) with(s simulation) *simulation {
	s.highest, s.handler, s.clients, s.rate, s.timeout, s.length = 200, c.handler, c.clients, c.rate, c.timeout, c.length
	if s.length == 0 {
		s.length = 90 * second
	}
	return &s
}

// bestOf returns the fixed limit with the highest goodput; among those within
// one percent of it, the one with the lowest p99.
func bestOf(fixed map[int]*simulation, from, to time.Duration) (best results, limit int) {
	for _, n := range fixedLimits {
		if fixed[n] == nil {
			continue
		}
		r := fixed[n].results(from, to)
		if r.rate > 1.01*best.rate || r.rate >= 0.99*best.rate && r.p99 < best.p99 {
			best, limit = r, n
		}
	}
	return best, limit
}

func (r results) meets(best results) bool {
	return r.rate >= minGoodput*best.rate && float64(r.p99) <= maxLatency*float64(best.p99)
}

// With a wait queue, requests wait under any limit. AutoLimit must not raise or lower
// the limit endlessly because of that.
func TestAutoLimitBehindWaitQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients = 50
		l := limiter.New(0, clients)
		a := limiter.NewAutoLimit(l, 200)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { a.Run(ctx) })
		handler := limiter.New(8, clients)
		responses := make([]int, clients)
		const measured = 10 * time.Second
		from, to := time.Now().Add(settled), time.Now().Add(settled+measured)
		for i := range clients {
			running.Go(func() {
				for ctx.Err() == nil {
					arrived := time.Now()
					if l.Acquire(ctx) != nil {
						return
					}
					a.ObserveWait(time.Since(arrived))
					started := time.Now()
					if handler.Acquire(ctx) == nil {
						time.Sleep(10 * milli)
						handler.Release()
					}
					if now := time.Now(); now.After(from) && now.Before(to) {
						responses[i]++
					}
					a.Observe(time.Since(started))
					l.Release()
				}
			})
		}
		time.Sleep(settled + measured + 5*milli)
		cancel()
		running.Wait()
		sum := 0
		for _, n := range responses {
			sum += n
		}
		if rate := float64(sum) / measured.Seconds(); rate < minGoodput*800 {
			t.Errorf("%.0f responses/s, want %.0f", rate, minGoodput*800)
		}
		if got := l.Limit(); got < 8 || got > 16 {
			t.Errorf("limit %d, want 8 to 16", got)
		}
	})
}

// simulation drives a real Limiter and a real AutoLimit within a synctest
// bubble. Clients and handler are events of a single goroutine, so every run
// gives the same result.
type simulation struct {
	// limit is a fixed limit; 0 uses an AutoLimit with limits up to highest.
	limit, highest int
	handler        func(*simulation) handler
	// clients is the number of clients that send their next request turnaround
	// after a response, or about retryPause after a rejection.
	clients func(at time.Duration) int
	// rate is the number of requests per second that arrive at random in
	// addition and are not repeated.
	rate    func(at time.Duration) float64
	timeout time.Duration // of a request; 0 is none
	length  time.Duration

	limiter   *limiter.Limiter
	auto      *limiter.AutoLimit // nil with a fixed limit
	random    *rand.Rand
	start     time.Time
	events    events
	responses []response
	changes   []string
	rejected  []int // in each second
	active    int   // clients
	now       time.Duration
}

// response is a successful response.
type response struct{ at, duration time.Duration }

// handler calls done when it has processed a request.
type handler interface{ serve(done func()) }

const (
	tick       = 50 * time.Millisecond // the controller runs at some of these times
	turnaround = 100 * time.Microsecond
	retryPause = 100 * time.Millisecond
)

type event struct {
	at    time.Duration
	order int
	do    func()
}

type events struct {
	list  []event
	order int
}

func (e *events) Len() int { return len(e.list) }
func (e *events) Less(i, j int) bool {
	a, b := e.list[i], e.list[j]
	return a.at < b.at || a.at == b.at && a.order < b.order
}
func (e *events) Swap(i, j int) { e.list[i], e.list[j] = e.list[j], e.list[i] }
func (e *events) Push(x any)    { e.list = append(e.list, x.(event)) }
func (e *events) Pop() any {
	last := e.list[len(e.list)-1]
	e.list = e.list[:len(e.list)-1]
	return last
}

// sleep advances the clock of the bubble. Only the controller reads it.
func (s *simulation) sleep(until time.Duration) {
	if s.auto != nil {
		time.Sleep(until - time.Since(s.start))
	}
}

// after runs do when d has passed, but never at the same time as the controller.
func (s *simulation) after(d time.Duration, do func()) {
	at := s.now + max(d, 0)
	if at%time.Millisecond == 0 {
		at++
	}
	s.events.order++
	heap.Push(&s.events, event{at, s.events.order, do})
}

func (s *simulation) run(t *testing.T) *simulation {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s.random = rand.New(rand.NewPCG(1, 0))
		s.start, s.rejected = time.Now(), make([]int, s.length/time.Second+1)
		s.limiter = limiter.New(s.limit, 0)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		if s.limit == 0 {
			s.auto = s.newController()
			running.Go(func() { s.auto.Run(ctx) })
		}
		h := s.handler(s)
		if s.clients != nil {
			s.after(0, func() { s.startClients(h) })
		}
		if s.rate != nil {
			s.after(0, func() { s.arrive(h) })
		}
		for s.events.Len() > 0 {
			next := heap.Pop(&s.events).(event)
			if next.at > s.length {
				break
			}
			if next.at/tick > s.now/tick {
				s.sleep(next.at) // lets the controller run
			}
			s.now = next.at
			next.do()
		}
		cancel()
		running.Wait()
	})
	return s
}

func (s *simulation) newController() *limiter.AutoLimit {
	a := limiter.NewAutoLimit(s.limiter, s.highest)
	a.OnChange = func(c limiter.Change) {
		s.changes = append(s.changes, fmt.Sprintf("%5.1fs %d→%d %s (%.1f in flight, %v)",
			time.Since(s.start).Seconds(), c.From, c.To, c.Cause, c.InFlight, c.Duration.Round(10*time.Microsecond)))
	}
	return a
}

func (s *simulation) history() string {
	text := ""
	for _, change := range s.changes {
		text += change + "\n"
	}
	return text
}

// startClients starts clients until there are enough. If there are too many, client
// stops them.
func (s *simulation) startClients(h handler) {
	for s.active < s.clients(s.now) {
		s.active++
		s.after(time.Duration(s.random.Int64N(int64(retryPause))), func() { s.client(h) })
	}
	s.after(50*time.Millisecond, func() { s.startClients(h) })
}

func (s *simulation) client(h handler) {
	if s.active > s.clients(s.now) {
		s.active--
		return
	}
	if !s.request(h, func() { s.after(s.about(turnaround), func() { s.client(h) }) }) {
		s.after(s.about(retryPause), func() { s.client(h) })
	}
}

// about returns a random duration between 0.5 d and 1.5 d.
func (s *simulation) about(d time.Duration) time.Duration {
	return d/2 + time.Duration(s.random.Int64N(int64(d)))
}

func (s *simulation) arrive(h handler) {
	if r := s.rate(s.now); r > 0 {
		s.request(h, func() {})
		s.after(time.Duration(s.random.ExpFloat64()/r*float64(time.Second)), func() { s.arrive(h) })
		return
	}
	s.after(50*time.Millisecond, func() { s.arrive(h) })
}

// request reports whether the limiter admitted the request. If so, it calls then
// after the response or the timeout.
func (s *simulation) request(h handler, then func()) bool {
	if s.limiter.Met() {
		s.rejected[s.now/time.Second]++
		return false
	}
	s.sleep(s.now)
	if s.limiter.Try(math.MaxInt) != nil {
		panic("rejected while a slot is free")
	}
	started, ended := s.now, false
	end := func(success bool) {
		if ended {
			return // the handler finishes after the timeout
		}
		ended = true
		duration := s.now - started
		s.sleep(s.now)
		if s.auto != nil {
			if !success {
				s.auto.ObserveTimeout()
			}
			s.auto.Observe(duration)
		}
		s.limiter.Release()
		if success {
			s.responses = append(s.responses, response{s.now, duration})
		}
		then()
	}
	h.serve(func() { end(true) })
	if s.timeout > 0 {
		s.after(s.timeout, func() { end(false) })
	}
	return true
}

// results are successful responses per second, their latencies, and rejections
// per second.
type results struct {
	rate     float64
	p50, p99 time.Duration
	rejected float64
}

func (s *simulation) results(from, to time.Duration) results {
	var durations []time.Duration
	for _, r := range s.responses {
		if r.at >= from && r.at < to {
			durations = append(durations, r.duration)
		}
	}
	rejected := 0
	for _, n := range s.rejected[from/time.Second : to/time.Second] {
		rejected += n
	}
	seconds := (to - from).Seconds()
	r := results{rate: float64(len(durations)) / seconds, rejected: float64(rejected) / seconds}
	if slices.Sort(durations); len(durations) > 0 {
		r.p50, r.p99 = durations[len(durations)/2], durations[(len(durations)-1)*99/100]
	}
	return r
}

func (r results) String() string {
	return fmt.Sprintf("%.1f/s, p50 %v, p99 %v, %.0f rejected/s", r.rate, r.p50.Round(10*time.Microsecond), r.p99.Round(10*time.Microsecond), r.rejected)
}

// slotHandler processes as many requests at once as it has slots. The others
// wait inside it, in order of arrival.
type slotHandler struct {
	s        *simulation
	slots    func(at time.Duration) int // nil: unlimited
	duration func(at time.Duration, running int) time.Duration
	running  int
	waiting  []func()
}

func (h *slotHandler) serve(done func()) {
	h.waiting = append(h.waiting, done)
	h.start()
}

func (h *slotHandler) start() {
	for len(h.waiting) > 0 && (h.slots == nil || h.running < h.slots(h.s.now)) {
		done := h.waiting[0]
		h.waiting = h.waiting[1:]
		h.running++
		h.s.after(h.duration(h.s.now, h.running), func() {
			h.running--
			done()
			h.start()
		})
	}
}

func always[T any](v T) func(time.Duration) T { return func(time.Duration) T { return v } }

// between returns inside from from until to, and outside before and after.
func between[T any](from, to time.Duration, inside, outside T) func(time.Duration) T {
	return func(at time.Duration) T {
		if at >= from && at < to {
			return inside
		}
		return outside
	}
}

// slots is a handler with n slots.
func slots(n int, d time.Duration) func(*simulation) handler { return changing(d, always(n)) }

// changing is a handler whose number of slots changes.
func changing(d time.Duration, n func(time.Duration) int) func(*simulation) handler {
	return func(s *simulation) handler {
		return &slotHandler{s: s, slots: n, duration: func(time.Duration, int) time.Duration { return d }}
	}
}

// slowFor is a handler with n slots that takes slow instead of d for some time.
func slowFor(n int, d, slow, from, to time.Duration) func(*simulation) handler {
	duration := between(from, to, slow, d)
	return func(s *simulation) handler {
		return &slotHandler{s: s, slots: always(n), duration: func(at time.Duration, _ int) time.Duration { return duration(at) }}
	}
}

// unlimited is a handler without a limit.
func unlimited(d time.Duration) func(*simulation) handler { return changing(d, nil) }

// doubling is a handler that takes d for up to knee requests at once, and twice
// as long for every width more.
func doubling(d time.Duration, knee, width int) func(*simulation) handler {
	return func(s *simulation) handler {
		return &slotHandler{s: s, duration: func(_ time.Duration, running int) time.Duration {
			over := max(0, float64(running-knee)/float64(width))
			return time.Duration(float64(d) * math.Exp2(over))
		}}
	}
}

// cliff is a handler whose throughput halves beyond knee requests at once, and
// then stays the same.
func cliff(d time.Duration, knee int) func(*simulation) handler {
	return func(s *simulation) handler {
		return &slotHandler{s: s, duration: func(_ time.Duration, running int) time.Duration {
			if running <= knee {
				return d
			}
			return 2 * d * time.Duration(running) / time.Duration(knee)
		}}
	}
}

// mixed is a handler with n slots, or no limit if n is 0, in which one request in
// oneIn takes long and the others take short.
func mixed(n int, short, long time.Duration, oneIn int) func(*simulation) handler {
	return func(s *simulation) handler {
		h := &slotHandler{s: s, duration: func(time.Duration, int) time.Duration {
			if s.random.IntN(oneIn) == 0 {
				return long
			}
			return short
		}}
		if n > 0 {
			h.slots = always(n)
		}
		return h
	}
}
