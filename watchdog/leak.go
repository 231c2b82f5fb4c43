package watchdog

import (
	"os"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/guard"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/resource"
)

// leakedResource returns the resource that has been above its threshold for stuck_timeout, if a restart of the handler
// would probably free it, and cut off no request. Otherwise it returns "". Only the supervisor's goroutine calls it.
func (w *Watchdog) leakedResource() guard.ResourceKind {
	if !w.cfg.HandlerRestart { // also under a local weir: the handler may hold the resource for work in the background
		return ""
	}
	for _, s := range w.resources.Shortages() {
		switch {
		case !s.Unexplained, time.Since(s.Since) < w.cfg.StuckTimeout:
		case !s.Since.After(w.handlerStarted): // a new handler has it too
		case w.resources.Gate.HasRunningRequests(): // one has started since the sample
		case s.Kind == guard.Processes && w.cfg.replica && !ownsMostProcesses():
		default:
			return s.Kind
		}
	}
	return ""
}

// ownsMostProcesses reports whether most processes and threads of the cgroup are those of this replica. The replicas of a
// local weir share one limit, so the leak may be a neighbor's.
func ownsMostProcesses() bool {
	samples, err := resource.ProcessesSource().Read(nil)
	if err != nil || len(samples) == 0 {
		return false
	}
	var own uint64
	for _, p := range proctable.Tree(os.Getpid()) {
		own += uint64(len(proctable.Threads(p.PID)))
	}
	return 2*own > samples[0].Used
}
