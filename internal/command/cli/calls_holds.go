package cli

import (
	"context"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/scale/queue"
)

// holdPollInterval is longer than the age of a status, so two polls never see the same moment.
const holdPollInterval = 2 * time.Second

// noteHolds says once for each reason why the calls of f wait, if two polls in a row find it. The run itself reports errors.
func noteHolds(ctx context.Context, f client.Function, notef func(format string, args ...any)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var polling sync.WaitGroup
	polling.Go(func() {
		told, last := map[queue.Hold]bool{}, queue.NoHold
		for wait.Sleep(ctx, holdPollInterval) == nil {
			d, err := f.Describe(ctx)
			if err != nil {
				continue
			}
			p := d.Async.Calls
			if p.Hold == last && p.HeldBack != "" && !told[p.Hold] {
				told[p.Hold] = true
				notef("further calls are held back %s", p.HeldBack)
			}
			last = p.Hold
		}
	})
	return func() {
		cancel()
		polling.Wait()
	}
}
