package queue_test

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
)

// eventLog has the Events of all instances.
type eventLog struct {
	mu  sync.Mutex
	all []function.Event
}

func (l *eventLog) configure(c *queue.Config) {
	c.SendEvent = func(_ function.Ref, e function.Event) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.all = append(l.all, e)
	}
}

// expect checks the Events since its last call. Each has one of the texts.
func (l *eventLog) expect(t *testing.T, when string, texts ...string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	matches := func(e function.Event, text string) bool {
		return e.Warning && e.Reason == "DeadLetters" && strings.Contains(e.Message, text)
	}
	if !slices.EqualFunc(l.all, texts, matches) {
		t.Errorf("%s: got the Events %+v, want warnings with %q", when, l.all, texts)
	}
	l.all = nil
}

func TestDeadLettersRaiseOneEventAMinute(t *testing.T) {
	for _, instances := range []int{1, 3} {
		runTest(t, queuetest.Config{}, func(env *testEnv) {
			var events eventLog
			env.instances = instances
			env.putFunction(fn, 6, nil).respond = respondWith(http.StatusBadRequest)
			var weir *instance
			for rank := range instances {
				weir = env.start(rank, events.configure)
			}
			time.Sleep(time.Second)
			weir.submit(fn, nil)
			time.Sleep(5 * time.Second)
			events.expect(t, "after the first", "has 1 dead letter: run weir calls fn.ns --failed")
			for range 19 {
				weir.submit(fn, nil)
				time.Sleep(2 * time.Second)
			}
			events.expect(t, "within the minute")
			time.Sleep(30 * time.Second)
			events.expect(t, "after the minute", "has 20 dead letters")
			time.Sleep(5 * time.Minute)
			events.expect(t, "without new ones")
		})
	}
}

func TestOnlyNewDeadLettersRaiseAnEvent(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		var events eventLog
		env.putFunction(fn, 1, nil).respond = respondWith(http.StatusBadRequest)
		before := env.start(0, nil)
		first, second := before.submit(fn, nil), before.submit(fn, nil)
		time.Sleep(5 * time.Second)
		before.stop()

		weir := env.start(0, events.configure)
		time.Sleep(2 * time.Minute)
		events.expect(t, "after a restart")
		if err := weir.DeleteDeadLetter(env.t.Context(), first); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2*time.Minute + time.Second/2) // between two counts
		events.expect(t, "after a deletion")
		if _, err := weir.ResendDeadLetter(env.t.Context(), second); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		events.expect(t, "after a resent one has failed again", "has 1 dead letter")
	})
}

func TestExpiredCallsRaiseAnEvent(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		var events eventLog
		env.putFunction(fn, 1, func(s *function.Spec) { s.Stopped = true })
		weir := env.start(0, func(c *queue.Config) {
			events.configure(c)
			c.MaxAge = time.Minute
		})
		weir.submit(fn, nil)
		time.Sleep(2 * time.Minute)
		events.expect(t, "after the expiry", "has 1 dead letter")
	})
}
