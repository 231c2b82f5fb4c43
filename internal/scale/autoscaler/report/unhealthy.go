package report

import (
	"fmt"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
)

// maxNamedPods keeps the remedy within the length of an Event.
const maxNamedPods = 5

func listPods(names []string) string {
	if more := len(names) - maxNamedPods; more > 0 {
		return fmt.Sprintf("%s and %d more", listPods(names[:maxNamedPods]), more)
	}
	return strings.Join(names, ", ")
}

func unhealthyProblem(c *measure.Snapshot) []replicaProblem {
	if len(c.Unhealthy) == 0 {
		return nil
	}
	n, first, names := len(c.Unhealthy), c.Unhealthy[0], listPods(c.Unhealthy)
	remedy := fmt.Sprintf("See kubectl logs -n %s %s, and delete the pod to replace it.", c.Function.Namespace, first)
	if c.Function.Kind == function.KindProcess {
		remedy = "See its output in weir's log, and end its process to restart it."
	}
	if c.Sessions.Enabled {
		remedy = "Clients with a session there, which may be all without a cookie, still reach it. " + remedy
	}
	return []replicaProblem{{
		reason: "ReplicaAvoided", label: "Avoided",
		headline: "avoids " + names + format.Plural(n, ", which only fails", ", which only fail"),
		text: format.Plural(n, "The replica ", "The replicas ") + names + format.Plural(n, " fails", " fail") + " every request while others work, so " +
			format.Plural(n, "it gets", "each gets") + " only single requests until one succeeds. " + remedy,
	}}
}
