package main_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/scale/autoscaler/report"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// submitMany submits n calls, eight at a time. It returns their IDs, and the time when
// the first was accepted.
func (p *program) submitMany(n int, path string) (ids []string, first time.Time) {
	p.t.Helper()
	work := make(chan struct{}, n)
	for range n {
		work <- struct{}{}
	}
	close(work)
	var mu sync.Mutex
	var all sync.WaitGroup
	for range min(n, 8) {
		all.Go(func() {
			for range work {
				id, r, err := p.submit(http.MethodPost, path, "hello")
				mu.Lock()
				if err != nil || id == "" {
					p.t.Errorf("%s: %v %d %q", path, err, r.code(), r.text)
				} else if ids = append(ids, id); len(ids) == 1 {
					first = time.Now()
				}
				mu.Unlock()
			}
		})
	}
	all.Wait()
	if p.t.Failed() {
		p.t.FailNow()
	}
	return ids, first
}

// checkProcessedOnce checks that every call ran exactly once and succeeded, and returns
// when the last one ended.
func checkProcessedOnce(t testing.TB, ids []string, calls map[string]storage.Call, all []entry) (last time.Time) {
	t.Helper()
	started, done := countByCall(all, eventStarted), countByCall(all, eventResponded)
	for _, id := range ids {
		c := calls[id]
		if c.State != storage.StateSucceeded || c.Code != http.StatusOK || c.Attempts != 1 {
			t.Errorf("%+v", c)
		}
		if started[callIDOf(id)] != 1 || done[callIDOf(id)] != 1 {
			t.Errorf("%s started %d times and succeeded %d times", id, started[callIDOf(id)], done[callIDOf(id)])
		}
		if c.Ended.After(last) {
			last = c.Ended
		}
	}
	if len(started) != len(ids) {
		t.Errorf("%d calls ran, but %d were accepted", len(started), len(ids))
	}
	return last
}

// rejectedShare returns the share of deliveries to a function that a pod rejected.
func (p *program) rejectedShare(name string) float64 {
	p.t.Helper()
	labels := fmt.Sprintf(`{function_name="%s.default"}`, name)
	all := p.metric("weir_async_deliveries_total" + labels)
	if all == 0 {
		p.t.Fatalf("no deliveries to %s in the metrics", name)
	}
	return p.metric("weir_async_refused_total"+labels) / all
}

// maxConcurrent returns the maximum number of requests that ran at the same time.
func maxConcurrent(all []entry) (most int) {
	type edge struct {
		at    int64
		delta int
	}
	var edges []edge
	for _, e := range all {
		delta := -1
		if e.Event == eventStarted {
			delta = 1
		}
		edges = append(edges, edge{e.At, delta})
	}
	slices.SortFunc(edges, func(a, b edge) int {
		if a.at != b.at {
			return int(a.at - b.at)
		}
		return a.delta - b.delta
	})
	n := 0
	for _, e := range edges {
		n += e.delta
		most = max(most, n)
	}
	return most
}

// handlerTime returns the total time of all requests in their handlers.
func handlerTime(all []entry) (sum time.Duration) {
	started := map[string]int64{}
	for _, e := range all {
		switch e.Event {
		case eventStarted:
			started[e.Call] = e.At
		case eventResponded:
			sum += time.Duration(e.At - started[e.Call])
		}
	}
	return sum
}

// TestAsyncUsesAllSlots: weir keeps all slots of a pod busy without sending more calls than
// the pod has slots.
//
//test:idle
func TestAsyncUsesAllSlots(t *testing.T) {
	t.Parallel()
	const calls, slots = 30, 5
	requests := newRequestLog(t)
	p := startAsync(t, "functions:\n"+loggingFunction(t, "slow", requests, []string{"max_inflight: 5"}, []string{`weir/max: "1"`}))
	p.waitReplicas("slow", 1)
	ids, first := p.submitMany(calls, "slow?ms=1000")
	ended := p.waitAllEnded(ids)
	all := requests.read()
	last := checkProcessedOnce(t, ids, ended, all)
	if n := maxConcurrent(all); n != slots {
		t.Errorf("%d calls ran at the same time in %d slots", n, slots)
	}
	if share := p.rejectedShare("slow"); share >= .01 {
		t.Errorf("the pod rejected %.1f %% of the deliveries", 100*share)
	}
	// Compare with the time in the handlers, which is longer on a busy machine.
	took, ideal := last.Sub(first), handlerTime(all)/slots
	t.Logf("%d calls of 1 s in %d slots: %v, %.2f times the ideal %v", calls, slots, took, took.Seconds()/ideal.Seconds(), ideal)
	if programtest.Soak && took > ideal*3/2 {
		t.Errorf("%v is more than 1.5 times the ideal %v", took, ideal)
	}
}

// TestBacklogScalesUp: the number of replicas for 500 queued calls follows from the
// function's target.
//
//test:idle
func TestBacklogScalesUp(t *testing.T) {
	t.Parallel()
	const calls, maxReplicas, perReplica = 500, 20, 4 * .9
	requests := newRequestLog(t)
	p := startAsync(t, "functions:\n"+loggingFunction(t, "many", requests, []string{"max_inflight: 5"},
		[]string{`com.openfaas.scale.type: capacity`, `com.openfaas.scale.target: "4"`, `com.openfaas.scale.max: "20"`, `weir/zero: "true"`}))
	ids, first := p.submitMany(calls, "many?ms=1000")
	explain := func() (e report.Explanation) {
		var response struct{ Autoscaling *report.Explanation }
		response.Autoscaling = &e
		if r, err := p.do(http.MethodGet, "/system/function/many", nil); err == nil && r.StatusCode == http.StatusOK {
			if err := json.Unmarshal([]byte(r.text), &response); err != nil {
				t.Error(err)
			}
		}
		return e
	}
	reached := 0
	p.Until("half of the calls are done", func() bool {
		reached = max(reached, explain().Replicas)
		return len(countByCall(requests.read(), eventResponded)) >= calls/2
	})
	e := explain()
	ended := p.waitAllEnded(ids)
	all := requests.read()
	last := checkProcessedOnce(t, ids, ended, all)
	for _, c := range e.Changes {
		t.Logf("%d to %d: %s", c.From, c.To, c.Why)
	}
	if e.Max != maxReplicas || math.Abs(e.Target-perReplica) > 1e-9 {
		t.Errorf("%+v does not have the settings of the stack", e)
	}
	if want := int(math.Ceil(max(e.Stable, e.Panic)/perReplica - 1e-9)); e.InPanicMode && e.Wanted < min(want, maxReplicas) {
		t.Errorf("%+v: want %d replicas", e, min(want, maxReplicas))
	}
	// If replicas start slowly, the backlog has shrunk before the maximum is needed.
	least := 2
	if programtest.Soak {
		least = maxReplicas / 2
	}
	t.Logf("up to %d replicas", reached)
	if reached < least {
		t.Errorf("%d replicas for 500 calls, want at least %d", reached, least)
	}
	if share := p.rejectedShare("many"); share >= .01 {
		t.Errorf("pods rejected %.1f %% of the deliveries", 100*share)
	}
	t.Logf("%d calls of 1 s from zero replicas: %v, up to %d at the same time", calls, last.Sub(first), maxConcurrent(all))
}

// TestBacklogsAreIndependent: the calls of a function do not wait for the backlog of
// another function.
//
//test:idle
func TestBacklogsAreIndependent(t *testing.T) {
	t.Parallel()
	const calls = 50
	backlog := programtest.Rounds(100, 2000, 10_000)
	blocked, requests := newRequestLog(t), newRequestLog(t)
	p := startAsync(t, "functions:\n"+loggingFunction(t, "blocked", blocked, []string{"max_inflight: 1"}, []string{`weir/max: "1"`})+
		loggingFunction(t, "free", requests, []string{"max_inflight: 5"}, []string{`weir/max: "1"`}), "WEIR_SHUTDOWN_TIMEOUT=1s")
	p.waitReplicas("blocked", 1)
	p.waitReplicas("free", 1)
	p.submitAccepted("blocked?ms=600000", "")
	p.submitMany(backlog, "blocked?ms=600000")
	p.Until("the backlog is queued", func() bool {
		return p.metric(`queue_worker_pending_messages{function_name="blocked.default",queue_name="weir"}`) >= float64(backlog)
	})
	ids, first := p.submitMany(calls, "free?ms=100")
	last := checkProcessedOnce(t, ids, p.waitAllEnded(ids), requests.read())
	t.Logf("%d calls of 100 ms, 5 at the same time, with a backlog of %d: %v", calls, backlog, last.Sub(first))
	if n := len(countByCall(blocked.read(), eventStarted)); n != 1 {
		t.Errorf("%d calls of the blocked function ran, but it has one slot", n)
	}
}

// newDisk mounts a new tmpfs of this size and returns its directory.
func newDisk(t testing.TB, size string) string {
	t.Helper()
	dir := t.TempDir()
	switch err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size="+size); {
	case errors.Is(err, unix.EPERM):
		t.Skip("no permission to mount a file system")
	case err != nil:
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// TestFullDisk: while the disk is full, calls get 503. Accepted calls are processed, and
// then there is space for new ones.
//
//test:slow
func TestFullDisk(t *testing.T) {
	t.Parallel()
	disk, requests := newDisk(t, "128m"), newRequestLog(t)
	p := startLocal(t, "functions:\n"+loggingFunction(t, "slow", requests, []string{"max_inflight: 1"}, append([]string{`weir/max: "1"`}, fastRetries...)),
		"WEIR_DATA_DIR="+filepath.Join(disk, "data"), "WEIR_ASYNC_RESULT_SIZE=1Ki")
	p.waitStore()
	p.waitReplicas("slow", 1)
	body := strings.Repeat("x", 512<<10)
	// This call occupies the only slot, so that the others stay on the disk.
	blocking := p.submitAccepted("slow?ms=600000", "")
	p.waitCall(blocking, "runs", func(c storage.Call) bool { return c.State == storage.StateRunning })
	ids := p.submitUntilRejected("slow", body, 400)
	p.request(http.MethodDelete, "/async-call/"+blocking, "").check(t, http.StatusOK)
	if len(ids) < 20 {
		t.Errorf("full after %d calls of %d bytes", len(ids), len(body))
	}
	ids = append(ids, p.waitAccepted("slow?ms=10", body))
	p.checkProcessed(requests, ids)

	// Another program fills the disk to the last byte.
	ids = nil
	for range 40 {
		ids = append(ids, p.submitAccepted("slow?ms=100", "small"))
	}
	p.Until("one of them is done", func() bool { c, _ := p.status(ids[0]); return c.State == storage.StateSucceeded })
	filler := filepath.Join(disk, "filler")
	fillDisk(t, filler)
	submit := func() (accepted bool) {
		id, r, err := p.submit(http.MethodPost, "slow?ms=10", "small")
		switch {
		case err != nil:
			t.Error(err)
		case id != "":
			ids = append(ids, id)
		default:
			r.check(t, http.StatusServiceUnavailable)
		}
		return id != ""
	}
	programtest.Eventually(t, "calls are rejected", func() bool { return !submit() })
	for range 20 {
		submit()
	}
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	ids = append(ids, p.waitAccepted("slow?ms=10", "small"))
	p.checkProcessed(requests, ids)
}

// submitUntilRejected submits up to limit calls, and returns those that were accepted.
func (p *program) submitUntilRejected(path, body string, limit int) (ids []string) {
	p.t.Helper()
	for len(ids) < limit {
		id, r, err := p.submit(http.MethodPost, path, body)
		if err != nil {
			p.t.Fatal(err)
		}
		if id == "" {
			r.check(p.t, http.StatusServiceUnavailable)
			if r.Header.Get("Retry-After") == "" {
				p.t.Errorf("%s %q without Retry-After", r.Status, r.text)
			}
			return ids
		}
		ids = append(ids, id)
	}
	p.t.Fatalf("%d calls of %d bytes were accepted, and the disk is not full", limit, len(body))
	return nil
}

// waitAccepted submits a call until it is accepted.
func (p *program) waitAccepted(path, body string) (id string) {
	p.t.Helper()
	p.Until("a call is accepted", func() bool {
		id, _, _ = p.submit(http.MethodPost, path, body)
		return id != ""
	})
	return id
}

// checkProcessed checks that every call has run and succeeded.
func (p *program) checkProcessed(from requestLog, ids []string) {
	p.t.Helper()
	calls := p.waitAllEnded(ids)
	done := countByCall(from.read(), eventResponded)
	for _, id := range ids {
		if c := calls[id]; c.State != storage.StateSucceeded || done[callIDOf(id)] == 0 {
			p.t.Errorf("%+v ran %d times", c, done[callIDOf(id)])
		}
	}
}

// fillDisk writes a file until there is no space left.
func fillDisk(t testing.TB, path string) {
	t.Helper()
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	for part := make([]byte, 64<<10); ; {
		n, err := f.Write(part)
		if errors.Is(err, unix.ENOSPC) && len(part) > 1 {
			part = part[:len(part)/2]
			continue
		}
		if errors.Is(err, unix.ENOSPC) {
			return
		}
		if err != nil || n == 0 {
			t.Fatal(err)
		}
	}
}
