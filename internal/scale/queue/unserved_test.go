package queue_test

import (
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

type consumerKeeper struct {
	storage.Store
	unserved atomic.Pointer[[]storage.Lane]
}

func (s *consumerKeeper) SetUnservedLanes(lanes []storage.Lane) { s.unserved.Store(&lanes) }

func TestLaneIsUnservedOnlyIfNoInstanceHasItsFunction(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.instances = 2
		stop := func(s *function.Spec) { s.Stopped = true }
		env.putFunction(fn, 2, stop)
		env.start(0, nil).submit(fn, nil)
		var store consumerKeeper
		env.start(1, func(c *queue.Config) {
			store.Store = c.Store
			c.Store = &store
			c.Fleet = fleet.New(fleet.Config{Log: slog.New(slog.DiscardHandler)})
		})
		expect := func(when string, want ...storage.Lane) {
			t.Helper()
			time.Sleep(10 * time.Second)
			if got := *store.unserved.Load(); !slices.Equal(got, want) {
				t.Errorf("%s: the unserved lanes are %q, want %q", when, got, want)
			}
		}
		expect("while the other instance has the function")
		env.fleet.Delete(fn)
		expect("after its deletion", storage.LaneOf(fn))
		env.putFunction(fn, 2, stop)
		expect("after its return")
	})
}
