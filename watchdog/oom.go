package watchdog

import (
	"context"
	"time"

	"github.com/weir-run/weir/internal/wait"
)

// oomClaimTime is how long an OOM kill may explain the death of a child. After that, its victim was another process.
const oomClaimTime = time.Second

const oomAdvice = "raise the memory limit (such as --memory), or lower max_inflight"

// claimOOMKill reports whether an OOM kill explains the SIGKILL of a child, and logs it.
func (w *Watchdog) claimOOMKill() bool {
	taken, _ := w.oomKills.Claim(1)
	if taken > 0 {
		w.log.failure("the kernel has killed the handler because it is out of memory (OOM kill): " + oomAdvice)
	}
	return taken > 0
}

// watchOOMKills logs the kills of other processes, such as workers of the handler, until ctx is done.
func (w *Watchdog) watchOOMKills(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-w.resources.NextSample():
		}
		_, left := w.oomKills.Claim(0)
		if left == 0 {
			continue
		}
		_ = wait.For(ctx, oomClaimTime)
		if taken, _ := w.oomKills.Claim(left); taken > 0 {
			w.log.printf("the kernel has killed a process in fwatchdog's cgroup because it is out of memory (OOM kill): %s", oomAdvice)
		}
	}
}
