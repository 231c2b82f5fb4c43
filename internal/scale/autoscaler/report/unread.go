package report

import (
	"errors"
	"fmt"
	"net"
	"net/url"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
)

// This file has the problems of pods whose load cannot be read, or only in part.

// ScrapeError is the error in the warning about a pod whose metrics cannot be read.
type ScrapeError struct{ error }

// blockedMetricsProblem names the port.
func blockedMetricsProblem(c *measure.Snapshot) []replicaProblem {
	if c.Blocked == nil {
		return nil
	}
	info, err := c.Blocked.Pod, c.Blocked.Err
	if request, ok := errors.AsType[*url.Error](err); ok { // its long URL would hide the cause
		err = request.Err
	}
	_, port, _ := net.SplitHostPort(info.MetricsAddr) // the error names an invalid address
	return []replicaProblem{{reason: "MetricsUnavailable", text: fmt.Sprintf(
		"The function is not scaled down, because the metrics of pod %s cannot be read on port %s: %.300v. "+
			"If a NetworkPolicy or a firewall blocks this port, allow it from weir.", info.Name, port, err)}}
}

func outdatedWatchdogProblem(c *measure.Snapshot) []replicaProblem {
	if c.OutdatedPod == "" {
		return nil
	}
	return []replicaProblem{{reason: "OldWatchdog", text: fmt.Sprintf(
		"The fwatchdog in %s is too old for this weir, so the function may get more or fewer replicas than it needs. "+
			"Build its image with the fwatchdog of this release, or for a sidecar run weir inject again.", c.OutdatedPod)}}
}

// unreliableObserverTexts say why an observer is unsure, and what to do.
var unreliableObserverTexts = map[string]string{
	contract.ObserverUnsupported: "the kernel or the container runtime does not report sockets (sock_diag). " +
		"Run the pod on a node and with a runtime that do, or add fwatchdog to the image instead",
	contract.ObserverReportsLost: "the kernel has dropped reports of closed connections. If this lasts, give the sidecar more CPU",
	contract.ObserverDataStale:   "it cannot read the pod's sockets in time. If this lasts, give the sidecar more CPU and memory",
}

// observerProblem says why the activity of a pod is unknown.
func observerProblem(c *measure.Snapshot) []replicaProblem {
	fault := c.Observers.Fault
	if fault == nil {
		return nil
	}
	info, unsure, err := fault.Pod, fault.Unsure, fault.Err
	problem := func(reason, format string, args ...any) []replicaProblem {
		return []replicaProblem{{reason: reason, text: fmt.Sprintf("The function is not scaled down, because the sidecar %s of pod %s %s.",
			contract.ObserverName, info.Name, fmt.Sprintf(format, args...))}}
	}
	switch o := info.Observer; {
	case o.HostNetwork:
		return problem("ObserverUnsure", "cannot tell the pod's traffic from the node's. Remove hostNetwork")
	case err == nil && unsure == scrape.UnreliableReasonOther:
		return problem("ObserverUnsure", "may miss traffic. See its log")
	case err == nil:
		return problem("ObserverUnsure", "may miss traffic: %s", unreliableObserverTexts[unsure])
	case o.Starting:
		return problem("ObserverUnavailable", "has not started. See kubectl describe pod")
	case o.Failure != "":
		return problem("ObserverUnavailable", "does not run: %.300s. Check its image and its log", o.Failure)
	case errors.Is(err, scrape.ErrNotObserver):
		return problem("ObserverUnavailable", "cannot be read on port %d: %v. "+
			"Check that the application does not use this port, and run weir inject again", o.Port, err)
	}
	return problem("ObserverUnavailable", "does not respond on port %d: %v. "+
		"If a NetworkPolicy selects the pod, allow this port from the pods of weir", info.Observer.Port, err)
}
