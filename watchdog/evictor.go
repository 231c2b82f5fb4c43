package watchdog

import (
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/internal/http/httpserver"
)

// newIdleConnEvictor returns an IdleConnEvictor that closes idle connections before they make the descriptor guard reject requests.
func (w *Watchdog) newIdleConnEvictor() *httpserver.IdleConnEvictor {
	var logged time.Time
	return &httpserver.IdleConnEvictor{
		Descriptors: resource.NewDescriptorCountFunc(w.cfg.MaxFds),
		Admitted: func() int {
			s := w.admission.Stats()
			return s.RunningOrWaiting() - s.Waiting[admission.CauseStart] - s.WaitingForGuard()
		},
		PerRequest: guard.DescriptorsPerRequest,
		Refresh:    w.resources.SampleNow,
		OnEvict: func() {
			if time.Since(logged) > time.Minute {
				logged = time.Now()
				w.log.warnf("file descriptors are short: closing idle connections, whose clients must connect again; raise ulimit -n or max_fds to keep them")
			}
			w.resources.RequestSample()
		},
	}
}
