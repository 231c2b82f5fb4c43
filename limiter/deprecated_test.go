package limiter

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestErrOver(t *testing.T) {
	l := New(2, 0)
	l.TryAcquire()
	if err := l.Try(1); err != ErrOver || !errors.Is(ErrOver, ErrNotAllowed) || !errors.Is(ErrNotAllowed, ErrOver) {
		t.Errorf("got %v, want the error that is both ErrOver and ErrNotAllowed", err)
	}
}

func TestAutoTimeoutAndWaited(t *testing.T) {
	a := NewAuto(New(0, 0), 50)
	a.Timeout()
	if s := a.takeSample(); s != (sample{timedOut: 1}) {
		t.Errorf("after Timeout: %+v", s)
	}
	a.Waited(time.Millisecond)
	if s := a.takeSample(); s != (sample{full: 1}) {
		t.Errorf("after Waited: %+v", s)
	}
}

func TestAutoChangedAndTripped(t *testing.T) {
	for name, alsoCurrent := range map[string]bool{"alone": false, "with OnChange and GuardTripped": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := New(0, 0)
				a := NewAuto(l, 50)
				var changes, current []Change
				var tripped atomic.Bool
				a.Changed, a.Tripped = func(c Change) { changes = append(changes, c) }, tripped.Load
				if alsoCurrent {
					a.OnChange, a.GuardTripped = func(c Change) { current = append(current, c) }, func() bool { return false }
				}
				ctx, cancel := context.WithCancel(t.Context())
				go a.Run(ctx)
				runHandler(a, 10, time.Minute)
				tripped.Store(true)
				runHandler(a, 10, 5*time.Second)
				cancel()
				synctest.Wait()

				for _, cause := range []Cause{More, Less, Back, Guarded} {
					if !slices.ContainsFunc(changes, func(c Change) bool { return c.Cause == cause }) {
						t.Fatalf("no change has the cause %q: %+v", cause, changes)
					}
				}
				if c := changes[0]; c.Cause != More || c.Took.Round(time.Millisecond) != 10*time.Millisecond || c.Duration != c.Took {
					t.Errorf("first change: %+v", c)
				}
				if c := changes[len(changes)-1]; c.Cause != Guarded {
					t.Errorf("last change: %+v", c)
				}
				if alsoCurrent && !slices.Equal(current, changes) {
					t.Errorf("OnChange got %+v, Changed got %+v", current, changes)
				}
			})
		})
	}
}

// runHandler keeps every slot busy for d. Requests take 10 ms, and longer if there are more than workers.
func runHandler(a *AutoLimit, workers int, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		synctest.Wait() // for a tick of Run at the same instant
		n := 0
		for a.l.TryAcquire() {
			n++
		}
		took := 10 * time.Millisecond * time.Duration(max(n, workers)) / time.Duration(workers)
		synctest.Sleep(took)
		for range n {
			a.Observe(took)
			a.l.Release()
		}
	}
}
