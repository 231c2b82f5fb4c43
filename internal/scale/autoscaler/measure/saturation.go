package measure

import (
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// saturationDelay is longer than a step of a new pod's guards, which start more requests every three seconds until they know
// how much one needs.
const saturationDelay = 4 * time.Second

// saturationDetector tells pods that are full from those that are still learning how many requests fit.
type saturationDetector struct {
	highest    int       // requests per pod, while all pods lacked resources
	rose, seen time.Time // when highest was set, and when all pods last lacked resources
}

// observe takes the requests per pod while all pods lack resources, and reports whether no more will fit.
func (f *saturationDetector) observe(now time.Time, running int) (saturated bool) {
	if running > f.highest || now.Sub(f.seen) > policy.StableWindow {
		f.highest, f.rose = running, now
	}
	f.seen = now
	return now.Sub(f.rose) >= saturationDelay
}

// findSaturation sets Demand.SaturatedAt.
func (c *reading) findSaturation() {
	var started, lacking, running int
	for _, p := range c.Pods {
		if p.State() != fleet.PodStarted {
			continue
		}
		started++
		if p.Status().LacksResources {
			lacking++
			running += c.Requests[p.Info().Name] - int(c.Counters[p.Info().UID].Held)
		}
	}
	switch perPod := max(1, running/max(1, lacking)); {
	case started == 0:
		c.next.saturation = saturationDetector{}
	case lacking == started && c.next.saturation.observe(c.Now, perPod):
		c.Demand.SaturatedAt = perPod
	}
}
