package autoscaler

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Each gateway finds out for itself which pods are unhealthy, and ejects them. The leader learns it from their reports.

// maxNamedPods keeps the remedy within the length of an Event.
const maxNamedPods = 5

func listPods(names []string) string {
	if more := len(names) - maxNamedPods; more > 0 {
		return fmt.Sprintf("%s and %d more", listPods(names[:maxNamedPods]), more)
	}
	return strings.Join(names, ", ")
}

// unhealthyPods returns the sorted names of the pods that a gateway reports as unhealthy, unless another has had a later success there.
// The gateways may disagree, so the result is limited to half of the replicas again.
func unhealthyPods(pods []*fleet.Pod, gateways []gatewayDemand, replicas int) (names []string) {
	for _, p := range pods {
		var unhealthy, success time.Time
		for _, g := range gateways {
			if reported := g.demand.Pods[p.Info().Name]; reported.UID == p.Info().UID {
				unhealthy, success = order.Latest(unhealthy, reported.LastUnhealthy), order.Latest(success, reported.LastSuccess)
			}
		}
		if unhealthy.After(success) && p.State() == fleet.PodStarted {
			names = append(names, p.Info().Name)
		}
	}
	slices.Sort(names)
	return names[:min(len(names), max(0, replicas/2))]
}

// markRetryDelay is the pause after a failed write of the marks. The function is not evaluated during a write, so
// writes that time out must leave room for its scaling.
const markRetryDelay = 5 * time.Second

// unhealthyMarks is the last attempt to tell the provider which pods are unhealthy.
type unhealthyMarks struct {
	pods []string
	// retryAt is zero unless the attempt has failed.
	retryAt time.Time
}

func (m unhealthyMarks) needWrite(now time.Time, unhealthy []string) bool {
	isRetryDue := !m.retryAt.IsZero() && !now.Before(m.retryAt)
	return isRetryDue || !slices.Equal(unhealthy, m.pods)
}

// markUnhealthy tells the provider which pods are unhealthy, for reductions by a user or another autoscaler.
func (a *Autoscaler) markUnhealthy(ctx context.Context, c pendingScale) {
	ref := c.fn.Ref
	err := a.protectPods(ctx, c)
	if err == nil {
		return
	}
	c.t.unhealthyMarks.retryAt = a.cfg.Now().Add(markRetryDelay)
	if ctx.Err() == nil {
		a.warnRateLimited(ref.String()+" sick", "cannot mark the avoided replicas, so scaling down may remove working ones first; retrying", fmt.Errorf("%s: %w", ref, err))
	}
}

func (c *demandCollector) unhealthyProblem() []replicaProblem {
	if len(c.unhealthy) == 0 {
		return nil
	}
	n, first, names := len(c.unhealthy), c.unhealthy[0], listPods(c.unhealthy)
	remedy := fmt.Sprintf("See kubectl logs -n %s %s, and delete the pod to replace it.", c.fn.Namespace, first)
	if c.fn.Kind == function.KindProcess {
		remedy = "See its output in weir's log, and end its process to restart it."
	}
	if c.sessions.enabled {
		remedy = "Clients with a session there, which may be all without a cookie, still reach it. " + remedy
	}
	return []replicaProblem{{
		reason: "ReplicaAvoided", label: "Avoided",
		headline: "avoids " + names + format.Plural(n, ", which only fails", ", which only fail"),
		text: format.Plural(n, "The replica ", "The replicas ") + names + format.Plural(n, " fails", " fail") + " every request while others work, so " +
			format.Plural(n, "it gets", "each gets") + " only single requests until one succeeds. " + remedy,
	}}
}
