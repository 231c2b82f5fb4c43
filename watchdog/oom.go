package watchdog

import (
	"context"
	"fmt"
	"math"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
	"github.com/weir-run/weir/internal/fwatchdog/oomwatch"
	"github.com/weir-run/weir/internal/host/resource"
)

// oomAttributionWindow is how long an OOM kill may explain the death of a child. After that, its victim was another process.
const oomAttributionWindow = time.Second

// oomLog names OOM kills in the log.
type oomLog struct {
	kills *resource.OOMKills
	log   *logger
	gate  *guard.Gate
	// shared means that the cgroup also has the other replicas of weir, so that a kill may be a neighbour's.
	shared bool
	logged atomic.Uint64
}

// advice says what to do about a kill that has just happened, and which requests it has hit.
func (o *oomLog) advice() string {
	n, requests := o.gate.DescribeRunningRoutes(time.Now())
	const raise = "raise the memory limit (such as --memory)"
	switch n {
	case 0:
		return raise + ". " + runningRequestsText(n, requests)
	case 1:
		return fmt.Sprintf("%s, or limit the input with %s. %s", raise, contract.SettingName("max_body"), runningRequestsText(n, requests))
	}
	return fmt.Sprintf("%s, or set a lower %s, and %s for the others. %s",
		raise, contract.SettingName("max_inflight"), contract.SettingName("max_queue"), runningRequestsText(n, requests))
}

// consumeOOMKill reports whether an OOM kill explains the SIGKILL of a child, and logs it.
func (o *oomLog) consumeOOMKill() bool {
	taken, _ := o.kills.TakeUnattributed(1)
	if taken > 0 {
		o.logged.Add(taken)
		o.log.logFailure("the kernel has killed the handler because it is out of memory (OOM kill): " + o.advice())
	}
	return taken > 0
}

// watch logs the kills of other processes, such as workers of the handler, until ctx is done.
func (o *oomLog) watch(ctx context.Context, nextSample func() <-chan struct{}) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-nextSample():
		}
		_, left := o.kills.TakeUnattributed(0)
		if left == 0 {
			continue
		}
		advice := o.advice()
		_ = wait.Sleep(ctx, oomAttributionWindow)
		if taken, _ := o.kills.TakeUnattributed(left); taken > 0 && !o.shared {
			o.logged.Add(taken)
			o.log.errorf("the kernel has killed a process in fwatchdog's cgroup because it is out of memory (OOM kill): %s", advice)
		}
	}
}

// limitsAfterOOMKills is false for a process per request, which package pause saves, and under a local weir, which decides
// itself what fits into the machine.
func (c *Config) limitsAfterOOMKills() bool {
	isServer := c.Mode == ModeHTTP || c.Mode == ModeInproc
	return isServer && !c.replica && !c.MaxMemory.Off() && runtime.GOOS == "linux"
}

// onlyOOMIsSudden is true for the first process of a pod's container, which Kubernetes signals before it kills the container.
// A shell above fwatchdog may end without passing that on, and a handler in fwatchdog's own process may panic or exit.
func (c *Config) onlyOOMIsSudden() bool {
	return c.inPod() && os.Getpid() == 1 && c.Mode != ModeInproc
}

// limitAfterOOMKills starts an oomwatch.Watcher. Call it before the first request, and finish after the last.
func (w *Watchdog) limitAfterOOMKills(stopping context.Context) (finish func()) {
	if !w.cfg.limitsAfterOOMKills() {
		return func() {}
	}
	kills := resource.NewOOMKills()
	watcher := &oomwatch.Watcher{
		Guard: w.resources.Guard,
		NewKills: func() uint64 {
			taken, _ := kills.TakeUnattributed(math.MaxUint64)
			return taken
		},
		HasMemoryLimit:  resource.HasMemoryLimit(),
		OnlyOOMIsSudden: w.cfg.onlyOOMIsSudden(),
		MayBeVictim:     kills.MayHitSelf,
		Notes:           oomwatch.NewNoteFiles(w.identity(), "/dev/shm", tempDir(w.cfg.Environ)),
		Warnf:           w.log.warnf,
	}
	return watcher.Start(stopping)
}

// identity is the same after a restart of the container or service. The containers of a pod differ in their port, and get a new
// cgroup with each restart. Elsewhere, the cgroup keeps its name, and tells apart programs that use a port one after the other.
func (w *Watchdog) identity() string {
	host, _ := os.Hostname()
	var cgroups []byte
	if !w.cfg.inPod() {
		cgroups, _ = os.ReadFile("/proc/self/cgroup")
	}
	return fmt.Sprintf("%s:%d %s", host, w.Port(), cgroups)
}
