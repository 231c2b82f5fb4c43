package report

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
)

// minUnreachedTime leaves a network plugin time to apply its policies to a new pod, and a program without a probe time to listen.
const minUnreachedTime = 30 * time.Second

// unreachedProblems describes a ready pod that weir cannot connect to. One that refuses connections is returned apart:
// it may only be loading, so it gets an Event, but does not lead the summary.
func unreachedProblems(c *measure.Snapshot) (silent, refusing []replicaProblem) {
	pod, found := c.Entry.LongestUnreached()
	if !found || c.Now.Sub(pod.Since) < minUnreachedTime {
		return nil, nil
	}
	p := replicaProblem{reason: "PodUnreachable", label: "Unreachable"}
	p.headline = fmt.Sprintf("%s is ready, but weir cannot connect to its port %s", pod.Name, pod.Port)
	p.text = p.headline + ", so it gets no requests from weir. If NetworkPolicies select this pod or those of weir, they must allow that connection. "
	if pod.Refused {
		p.text += "If the program listens on another port, set weir/port. If it is still loading, give it a readinessProbe."
		return nil, []replicaProblem{p}
	}
	p.text += "Otherwise check the pod's node and its firewall."
	return []replicaProblem{p}, nil
}
