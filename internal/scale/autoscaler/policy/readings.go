package policy

import "github.com/weir-run/weir/internal/scale/autoscaler/format"

// awaitAllReadings prevents a reduction until every pod and every instance of weir has been read.
func awaitAllReadings(e *evaluation, c choice) choice {
	switch {
	case c.replicas >= e.Replicas:
		return c
	case e.UnreadPods > 0:
		return c.limitReduction(e, e.Replicas, ReasonPodMetricsMissing, "because the load of "+format.Replicas(e.UnreadPods)+" is unknown")
	case !e.Complete:
		return c.limitReduction(e, e.Replicas, ReasonNotAllPodsRead, "because weir has not read the load of every replica yet")
	case !e.PeersRead:
		return c.limitReduction(e, e.Replicas, ReasonPeerUnreachable, "because another instance of weir does not respond")
	}
	return c
}

// mustReadAll is Decision.ReadAll. With unread pods, reading the others would not help.
func mustReadAll(e *evaluation) bool {
	if e.Complete || e.UnreadPods > 0 || e.Fixed {
		return false
	}
	if e.out.Wanted < e.Replicas {
		return true
	}
	doubtsIdleTime := !e.idleKnown || e.idleUnconfirmed
	return e.spec.ScaleToZero && e.Replicas > 0 && doubtsIdleTime
}

// awaitUnreadyPods prevents a reduction while it would delete an unready pod that might not finish its requests.
func awaitUnreadyPods(e *evaluation, c choice) choice {
	if !e.UnreadyBusy || c.replicas >= e.Replicas {
		return c
	}
	c = c.limitReduction(e, e.Replicas, ReasonUnready, "because scaling down could cut off a request")
	c.why.remedy = e.DrainAdvice
	return c
}
