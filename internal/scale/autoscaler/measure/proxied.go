package measure

import (
	"context"
	"slices"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// A proxy before fwatchdog, such as one that checks logins, answers weir's probes itself, so its pod counts as one without
// fwatchdog. The gateways still send requests only to the proxy, but the metrics behind it show what its Service sends.
// They can only add load: the proxy may serve requests alone, and the program behind it may turn out to be no fwatchdog.

func hasProxiedWatchdog(p *fleet.Pod) bool {
	return p.Info().WatchdogBehindProxy && p.Info().Observer == nil && p.Status().Kind == fleet.KindNoWatchdog
}

// addProxiedLoad adds the load that such pods have beyond what the gateways have forwarded to them.
func (c *reading) addProxiedLoad(ctx context.Context) {
	var pods []*fleet.Pod
	for _, p := range c.Pods {
		if hasProxiedWatchdog(p) && p.State() == fleet.PodStarted {
			pods = append(pods, p)
		}
	}
	if len(pods) == 0 {
		return
	}
	readings := slices.DeleteFunc(c.readPodsCached(ctx, pods), func(r podReading) bool { return r.err != nil })
	uids := make(map[string]bool, len(readings))
	for _, r := range readings {
		uids[r.pod.Info().UID] = true
	}
	counted, _ := c.sumLoadRates(readings)
	forwarded, _ := c.forwardedLoad(uids)
	d := &c.Demand
	unseen := max(0, counted.running+counted.queued-forwarded.running)
	queued := min(unseen, counted.queued)
	d.Queued += queued
	d.Running += unseen - queued
	d.Rejected += counted.rejected * c.last.service.withProgress(c.progress).duration().Seconds()
	d.Rate += max(0, counted.started-forwarded.started)
	d.CPU += counted.cpu
}
