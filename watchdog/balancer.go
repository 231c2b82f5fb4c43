package watchdog

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

const (
	// balancerProbeMemory is how long a probe shows that a load balancer is there. Most probe every 2 to 30 seconds.
	balancerProbeMemory = time.Minute
	// balancerQuietTime is the time without requests after which no load balancer is assumed to send more.
	balancerQuietTime = time.Second
)

// balancerWatch looks for signs of a load balancer. Fly and Nomad kill a container 5 s after the stop signal, so
// a stop must not spend that time on a balancer that is not there. Its methods are safe for concurrent use.
type balancerWatch struct {
	lastProbe atomic.Pointer[time.Time]
	// quietSince is the beginning of the stop, or the last request after it. Until then it is nil, and requests only read it.
	quietSince atomic.Pointer[time.Time]
}

// recordProbe is for /_/health and /_/ready. It ignores fwatchdog -run-healthcheck, which routes no requests.
func (b *balancerWatch) recordProbe(r *http.Request) {
	if r.Header[headerHealthCheck] == nil {
		b.lastProbe.Store(new(time.Now()))
	}
}

// recordRequest is for all other requests.
func (b *balancerWatch) recordRequest() {
	if b.quietSince.Load() != nil {
		b.quietSince.Store(new(time.Now()))
	}
}

// awaitAbsence returns true once no request has arrived for balancerQuietTime and none runs, unless there was a recent probe.
// Running requests count because the wait is part of their time to finish. It returns false when ctx is done.
func (b *balancerWatch) awaitAbsence(ctx context.Context, requestsRun func() bool) (absent bool) {
	began := time.Now()
	b.quietSince.Store(&began)
	for wait.Sleep(ctx, max(idlePollInterval, balancerQuietTime-time.Since(*b.quietSince.Load()))) == nil {
		if probed := b.lastProbe.Load(); probed != nil && began.Sub(*probed) < balancerProbeMemory {
			<-ctx.Done()
			break
		}
		if time.Since(*b.quietSince.Load()) >= balancerQuietTime && !requestsRun() {
			return true
		}
	}
	return false
}

// waitsOnlyForBalancer reports whether the wait of healthcheck_interval may end early. In a pod, the Service always needs it.
func (c *Config) waitsOnlyForBalancer() bool {
	isDefault := c.unset.healthcheck.matches(c.HealthcheckInterval) && c.unset.write.matches(c.WriteTimeout)
	mayBePod := len(c.Environ) == 0 || c.inPod() // DefaultConfig has no environment
	return isDefault && !mayBePod
}
