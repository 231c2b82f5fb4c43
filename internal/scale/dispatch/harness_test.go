package dispatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// newRegistry returns a Registry whose fleet is synced and does not probe pods:
// tests set their status.
func newRegistry(t testing.TB, change func(*Config)) (*Registry, *fleet.Fleet, *fleettest.Provider) {
	t.Helper()
	p := &fleettest.Provider{}
	log := slog.New(slog.DiscardHandler)
	cfg := Config{Fleet: fleet.New(fleet.Config{Log: log}), Provider: p, Log: log}
	if change != nil {
		change(&cfg)
	}
	reg, err := New(cfg, func(function.Ref) {})
	if err != nil {
		t.Fatal(err)
	}
	cfg.Fleet.MarkSynced()
	t.Cleanup(func() { reg.Close() })
	return reg, cfg.Fleet, p
}

// testRequest uses a dispatcher as the gateway does.
type testRequest struct {
	d *Dispatcher
	Waiter
}

func callIf(async bool) RequestKind {
	if async {
		return KindAsyncCall
	}
	return KindClient
}

// acquire waits for a slot.
func (r *testRequest) acquire(ctx context.Context) error {
	if err := r.d.Admit(&r.Waiter, true); err != nil || r.endpoint != nil {
		return err
	}
	return r.d.Wait(ctx, &r.Waiter)
}

func (r *testRequest) release(result AttemptResult) { r.d.Release(&r.Waiter, result) }

// run waits for a slot and releases it.
func (r *testRequest) run(ctx context.Context) error {
	err := r.acquire(ctx)
	if err == nil {
		r.release(ResultHandled)
	}
	return err
}

// acquireNow takes a slot that must be free.
func acquireNow(t testing.TB, d *Dispatcher) *testRequest {
	t.Helper()
	r := &testRequest{d: d}
	if err := d.Admit(&r.Waiter, true); err != nil {
		t.Fatal(err)
	}
	if r.endpoint == nil {
		t.Fatal("no slot is free")
	}
	return r
}

// errorReason returns the reason of an Error, or the text of any other
// error.
func errorReason(err error) string {
	if e, ok := errors.AsType[*Error](err); ok {
		return string(e.Reason)
	}
	return fmt.Sprint(err)
}

// checkQueues checks what holds while no goroutine is active: requests are
// queued in order, and only if no slot is free.
func checkQueues(t testing.TB, d *Dispatcher) {
	t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	n := 0
	for class, q := range map[slotClass]*waitList{classClient: &d.queues.clients, classAsyncCall: &d.queues.calls} {
		last := uint64(0)
		for w := range q.All {
			if w.ticket <= last {
				t.Errorf("ticket %d is behind %d", w.ticket, last)
			}
			last = w.ticket
			n++
		}
		if q.Len() == 0 {
			continue
		}
		if p := d.endpoints.choose(d.entry.Load(), time.Now(), class); p != nil {
			t.Errorf("%d requests are queued, but pod %s has a free slot", q.Len(), p.pod.Info().Name)
		}
		if !d.watching {
			t.Errorf("%d requests are queued, but watch is not running", q.Len())
		}
	}
	if n != d.queues.len() || n != d.counts.waiting.n {
		t.Errorf("%d requests are queued, but queued() is %d and waiting %d", n, d.queues.len(), d.counts.waiting.n)
	}
}

// checkIdle checks that the dispatcher has no requests, goroutines or buffers.
func checkIdle(t testing.TB, d *Dispatcher) {
	t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.queues.len() != 0 || d.counts.waiting.n != 0 || d.counts.running.n != 0 || d.queues.runningCalls != 0 || d.watching || d.buffered.Load() != 0 {
		t.Errorf("not idle: %d queued, %d waiting, %d running, watching %v, %d bytes buffered",
			d.queues.len(), d.counts.waiting.n, d.counts.running.n, d.watching, d.buffered.Load())
	}
	for _, p := range d.endpoints.all {
		if p.running.n != 0 || p.calls != 0 {
			t.Errorf("pod %s still has %d requests", p.pod.Info().Name, p.running.n)
		}
	}
}
