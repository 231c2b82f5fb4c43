package autoscaler

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

func TestLastPodStaysUntilZeroIsPrepared(t *testing.T) {
	const delay = 5 * time.Second
	denied := errors.New("denied")
	for name, c := range map[string]struct {
		off, stopped, request bool
		err                   error
		// during and after are the writes before and after the delay has passed.
		during, after, event string
	}{
		"idle":                  {after: "1>0"},
		"a request in between":  {request: true},
		"an error":              {err: denied, event: "not scaled to zero: denied"},
		"stopped":               {stopped: true, after: "1>0"},
		"stopped, and an error": {stopped: true, err: denied, during: "1>0", after: "1>0"},
		"without the setting":   {off: true, err: denied, during: "1>0", after: "1>0"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				spec := zeroSpec()
				spec.ReadyAtZero, spec.Stopped = !c.off, c.stopped
				cluster := newCluster(t, spec, 1)
				cluster.leading.Store(false)
				var from atomic.Pointer[time.Time]
				cluster.run(func(a *Autoscaler) {
					prepare := func(context.Context, function.Ref) (time.Time, error) {
						from.CompareAndSwap(nil, new(time.Now().Add(delay)))
						return *from.Load(), c.err
					}
					a.reconfigure(func(cfg *Config) { cfg.PrepareZero = prepare })
					cluster.leading.Store(true)
					for i := 0; from.Load() == nil && cluster.written() == "" && i < 100; i++ {
						wait(TickInterval)
					}
					wait(delay - TickInterval/2)
					if got := cluster.written(); got != c.during {
						t.Errorf("writes during the delay: %q, want %q", got, c.during)
					}
					if c.request {
						cluster.mu.Lock()
						cluster.pods["f-0"].LastStart = time.Now()
						cluster.mu.Unlock()
					}
					wait(2 * TickInterval)
					if got := cluster.written(); got != c.after {
						t.Errorf("writes after the delay: %q, want %q", got, c.after)
					}
				})
				if c.event != "" && (len(cluster.events) != 1 || !strings.Contains(cluster.events[0].Message, c.event)) {
					t.Errorf("Events %+v, want one with %q", cluster.events, c.event)
				}
			})
		})
	}
}
