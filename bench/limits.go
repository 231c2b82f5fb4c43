package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
)

// The guard case measures how fast the memory guard reacts. In a cgroup with the memory
// limit guardLimit, a second process allocates memory until the usage is guardStep below
// the threshold, and then 2 × guardStep in one step.
const (
	guardLimit     = 256 << 20
	guardThreshold = guardLimit * 9 / 10
	guardStep      = 8 << 20
	guardRounds    = 20
	maxReaction    = 250 * time.Millisecond
	// After guardWarmUpRequests small requests, the watchdog has measured that requests
	// need nearly no memory. It then only reacts to the threshold.
	guardWarmUpRequests = 5000
)

// guardReaction measures the time until /_/ready returns 503 after another process in the same
// memory cgroup has exceeded the threshold. It needs root.
func guardReaction(ctx context.Context, s settings, r *report) error {
	var took []float64
	for range guardRounds {
		one, err := guardRound(ctx, s)
		if errors.Is(err, cgroup.ErrUnavailable) {
			r.skip(err)
			return nil
		}
		if err != nil {
			return err
		}
		took = append(took, float64(one.Microseconds())/1000)
	}
	slowest := quantile(took, 1)
	r.addRequirement("time from exceeding the memory threshold until /_/ready returns 503, maximum of "+strconv.Itoa(guardRounds),
		fmt.Sprintf("≤ %d ms", maxReaction.Milliseconds()), fmt.Sprintf("%.0f ms (median %.0f)", slowest, median(took)),
		slowest <= float64(maxReaction.Milliseconds()))
	return nil
}

// guardRound measures one reaction, with a new watchdog that has learned nothing from
// the previous round.
func guardRound(ctx context.Context, s settings) (took time.Duration, err error) {
	c, err := cgroup.New(cgroup.Limits{Memory: guardLimit})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	g := &group{}
	defer g.stop()
	watchdog, allocator := g.add(s.watchdogIn(ctx, c)), g.add(s.allocatorIn(ctx, c))
	if g.err != nil {
		return 0, g.err
	}
	client := &http.Client{Timeout: startTimeout}
	defer client.CloseIdleConnections()
	m := &guardTest{client: client, watchdog: watchdog, allocator: allocator}
	if err := m.fill(ctx); err != nil {
		return 0, err
	}
	release, err := m.hold(ctx)
	if err != nil {
		return 0, err
	}
	defer release()
	time.Sleep(rand.N(maxReaction)) // so that the allocation is at a random time between two samples
	if code, err := m.status("/_/ready"); err != nil || code != http.StatusOK {
		return 0, fmt.Errorf("readiness is %d, %w, below the threshold", code, err)
	}
	began := time.Now()
	if err := m.allocate(2 * guardStep); err != nil {
		return 0, err
	}
	for time.Since(began) < startTimeout {
		code, err := m.status("/_/ready")
		if err != nil {
			return 0, err
		}
		if code == http.StatusServiceUnavailable {
			return time.Since(began), nil
		}
		time.Sleep(time.Millisecond)
	}
	return 0, fmt.Errorf("no reaction in %v", startTimeout)
}

// watchdogIn starts a watchdog and its handler inside c.
func (s settings) watchdogIn(ctx context.Context, c *cgroup.Group) (*server, error) {
	addr, err := freeAddr()
	if err != nil {
		return nil, err
	}
	return s.watchdogBy(ctx, fwatchdogName, c.Argv(s.fwatchdog), "mode=http", "fprocess="+strings.Join(s.role("handler", addr, "1", "0s"), " "),
		"http_upstream_url=http://"+addr, "exec_timeout=10m", "write_timeout=10m")
}

func (s settings) allocatorIn(ctx context.Context, c *cgroup.Group) (*server, error) {
	addr, err := freeAddr()
	if err != nil {
		return nil, err
	}
	return startServer(ctx, "allocator", addr, s.quiet, nil, c.Argv(s.role("allocator", addr)...)...)
}

// guardTest consists of the two processes of a round, and a client for them.
type guardTest struct {
	client              *http.Client
	watchdog, allocator *server
}

func (m *guardTest) status(path string) (int, error) {
	resp, err := m.client.Get("http://" + m.watchdog.addr + path)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode, err
}

func (m *guardTest) allocate(bytes int64) error {
	resp, err := m.client.Post(fmt.Sprintf("http://%s/?bytes=%d", m.allocator.addr, bytes), "", nil)
	if err != nil {
		return err
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("allocator: status %d", resp.StatusCode)
	}
	return nil
}

// used returns the memory usage in bytes, as measured by the watchdog.
func (m *guardTest) used() (int64, error) {
	ratio, err := m.watchdog.metric(`watchdog_resource_usage_ratio{resource="memory"}`)
	return int64(ratio * guardLimit), err
}

// fill allocates memory until the usage, as measured by the watchdog, is guardStep below
// the threshold. No request runs then.
func (m *guardTest) fill(ctx context.Context) error {
	light := loadGenerator{addr: m.watchdog.addr, conns: 4, request: request("GET", "/", ""), pids: m.watchdog.pids(), time: warmUpTime}
	for sent := 0; sent < guardWarmUpRequests; {
		x, err := light.run(ctx)
		if err != nil {
			return err
		}
		if x.succeeded == 0 {
			return errors.New("no small request was successful")
		}
		sent += x.succeeded
	}
	for began := time.Now(); time.Since(began) < startTimeout; time.Sleep(maxReaction) {
		used, err := m.used()
		if err != nil {
			return err
		}
		missing := guardThreshold - guardStep - used
		if missing < guardStep/2 && missing > -guardStep/2 {
			return nil
		}
		if missing > 0 {
			if err := m.allocate(missing); err != nil {
				return err
			}
		}
	}
	return errors.New("the memory usage does not get near the threshold")
}

// hold starts a request that runs until release is called, because a watchdog never
// rejects a single request for lack of memory. It waits until the watchdog is ready for
// another one.
func (m *guardTest) hold(ctx context.Context) (release func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		if err != nil {
			cancel()
		}
	}()
	req, err := http.NewRequestWithContext(ctx, "GET", "http://"+m.watchdog.addr+"/hold", nil)
	if err != nil {
		return nil, err
	}
	resp, err := m.client.Do(req) // the header comes immediately
	if err != nil {
		return nil, err
	}
	for began := time.Now(); time.Since(began) < startTimeout; time.Sleep(time.Millisecond) {
		if code, err := m.status("/_/ready"); err == nil && code == http.StatusOK {
			return func() { cancel(); resp.Body.Close() }, nil
		}
	}
	resp.Body.Close()
	return nil, errors.New("not ready for a second request below the threshold")
}

// The auto case compares max_inflight=auto:200 with fixed limits, for several handlers.
// Each client sends its next request immediately after a response, and about autoPause
// after a rejection.
const (
	autoSetting = "max_inflight=auto:200"
	autoPause   = 100 * time.Millisecond
	// autoSettle is the time that the limit has to adapt, after the start and after the
	// slow minute, before the measurement begins.
	autoSettle = 30 * time.Second
	autoTime   = 20 * time.Second
	slowTime   = time.Minute
	// fixedWarmUp is shorter than autoSettle, because a fixed limit does not adapt. The
	// long requests of a mix must have started.
	fixedWarmUp = 3 * time.Second
	fixedTime   = 16 * time.Second
)

// autoCase is a handler with its clients, and the fixed limits to compare with. Only the first
// case of a kind has them.
type autoCase struct {
	name, kind string
	clients    int
	fixed      []int
	slowMinute bool
}

var autoCases = []autoCase{
	{"8 slots of 10 ms", autoSlots, 100, []int{4, 8, 12, 64}, false},
	{"20 ms for up to 16 requests, twice as long for every 8 more", autoGradual, 100, []int{8, 16, 20, 64}, false},
	{"mix of 5 ms and 2 s", autoMix, 200, []int{50, 100, 200}, false},
	{"8 slots of 10 ms, after a minute of 100 ms", autoSlots, 100, nil, true},
}

// autoLimit runs its cases at the same time, because handlers and clients mostly sleep. It takes as
// long as the case with the slow minute.
func autoLimit(ctx context.Context, s settings, r *report) error {
	n := len(autoCases)
	auto, fixed, reports, errs := make([]result, n), make([]result, n), make([]report, n), make([]error, n)
	var all sync.WaitGroup
	for i, c := range autoCases {
		reports[i].begin(r.current)
		all.Go(func() {
			auto[i], errs[i] = c.measure(ctx, s, autoSetting)
			if errs[i] == nil && len(c.fixed) > 0 {
				fixed[i], errs[i] = c.bestFixed(ctx, s, &reports[i])
			}
		})
	}
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for i, c := range autoCases {
		r.measurements = append(r.measurements, reports[i].measurements...)
		r.addMeasurements(c.name+", auto", auto[i:i+1])
		best := fixed[slices.IndexFunc(autoCases, func(first autoCase) bool { return first.kind == c.kind })]
		r.atLeast(c.name+": goodput ÷ that of the best fixed limit", []float64{auto[i].rate() / best.rate()}, 0.9)
		r.atMost(c.name+": p99 ÷ that of the best fixed limit", []float64{auto[i].p99() / best.p99()}, 2)
	}
	return nil
}

// bestFixed returns the results of the fixed limit with the highest goodput. Differences of
// up to 2 % are normal between measurements. Among such limits, it returns the one with the
// lowest p99.
func (c autoCase) bestFixed(ctx context.Context, s settings, r *report) (best result, err error) {
	for _, limit := range c.fixed {
		got, err := c.measure(ctx, s, fmt.Sprintf("max_inflight=%d", limit))
		if err != nil {
			return best, err
		}
		r.addMeasurements(fmt.Sprintf("%s, %d", c.name, limit), []result{got})
		if got.succeeded == 0 {
			continue
		}
		if best.succeeded == 0 || got.rate() > 1.02*best.rate() || got.rate() > 0.98*best.rate() && got.p99() < best.p99() {
			best = got
		}
	}
	if best.succeeded == 0 {
		return best, fmt.Errorf("%s: no successful request with any fixed limit", c.name)
	}
	return best, nil
}

// measure runs the handler behind a watchdog with the given limit.
func (c autoCase) measure(ctx context.Context, s settings, limit string) (result, error) {
	g := &group{}
	defer g.stop()
	handler := g.add(s.startRole(ctx, c.name, "auto", c.kind))
	if g.err != nil {
		return result{}, g.err
	}
	watchdog := g.add(s.watchdog(ctx, limit, s.fwatchdog,
		"mode=http", "fprocess=sleep infinity", "http_upstream_url=http://"+handler.addr, limit))
	if g.err != nil {
		return result{}, g.err
	}
	l := loadGenerator{
		addr: watchdog.addr, pids: watchdog.pids(), conns: c.clients, request: request("GET", "/work", ""),
		pause: autoPause, warmUp: fixedWarmUp, time: fixedTime,
	}
	if limit == autoSetting {
		l.warmUp, l.time = autoSettle, autoTime
	}
	if !c.slowMinute {
		return l.run(ctx)
	}
	l.warmUp += slowTime + autoSettle
	loadCtx, done := context.WithCancelCause(ctx)
	var slowing sync.WaitGroup
	slowing.Go(func() {
		if err := slowDown(loadCtx, handler.addr); err != nil {
			done(err)
		}
	})
	got, err := l.run(loadCtx)
	done(nil)
	slowing.Wait()
	return got, err
}

// slowDown makes the handler slow for slowTime, after autoSettle.
func slowDown(ctx context.Context, addr string) error {
	for _, step := range []struct {
		after time.Duration
		path  string
	}{{autoSettle, "/slow"}, {slowTime, "/fast"}} {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(step.after):
		}
		resp, err := get(addr, step.path)
		if err != nil {
			return fmt.Errorf("%s of the handler: %w", step.path, err)
		}
		if resp.status != http.StatusOK {
			return fmt.Errorf("%s of the handler: status %d", step.path, resp.status)
		}
	}
	return nil
}
