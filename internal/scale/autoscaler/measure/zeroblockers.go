package measure

import (
	"fmt"
	"slices"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

var (
	noWatchdogBlocker = function.ScaleToZeroBlocker{
		Cause:  "its pods have no fwatchdog, and may get requests directly from their Service, which weir cannot count",
		Remedy: "add the sidecar that counts them with weir inject, or, if all requests come through weir, set the annotation weir/gateway-only to true",
	}
	uncountedServiceBlocker = function.ScaleToZeroBlocker{
		Cause:  "its pods have no fwatchdog, so weir cannot count the requests that they get from their Service (weir/service)",
		Remedy: "add the sidecar that counts them with weir inject, or add fwatchdog to the image",
	}
	proxyBlocker = function.ScaleToZeroBlocker{
		Cause:  "another container gets its requests before fwatchdog, and weir cannot count those that it answers alone",
		Remedy: "add the sidecar that counts them with weir inject, or, if all requests come through weir's gateway, set weir/gateway-only to true and weir/service to none",
	}
	oldPodsBlocker = function.ScaleToZeroBlocker{
		Cause:  "older pods without the sidecar still run, whose requests weir cannot count",
		Remedy: "this ends with the rollout",
	}
)

// findScaleToZeroBlocker returns why a function that looks idle must not be scaled to zero.
func findScaleToZeroBlocker(fn *function.Function, pods []*fleet.Pod) function.ScaleToZeroBlocker {
	if fn.ZeroBlocker.Blocks() || fn.Kind != function.KindDeployment && fn.Kind != function.KindStatefulSet {
		return fn.ZeroBlocker
	}
	// An observer counts the traffic of all TCP ports.
	observed := fn.Observed || slices.ContainsFunc(pods, func(p *fleet.Pod) bool { return p.Info().Observer != nil })
	if observed {
		pods = slices.DeleteFunc(slices.Clone(pods), func(p *fleet.Pod) bool { return p.Info().Observer != nil || p.State() == fleet.PodStopping })
		if len(pods) == 0 {
			return function.ScaleToZeroBlocker{}
		}
	}
	withoutWatchdog := slices.ContainsFunc(pods, func(p *fleet.Pod) bool {
		kind := p.Status().Kind
		return p.State() != fleet.PodStopping && (kind == fleet.KindNoWatchdog || kind == fleet.KindUnknown && p.Info().Ready)
	})
	// Callers of the function's own Service bypass weir while a pod is ready, whatever GatewayOnly says.
	ownService := len(fn.ServicePorts) > 0 || fn.Spec.Service != "" && fn.Spec.Service != function.NoService
	hasUncounted := withoutWatchdog && (ownService || !fn.Spec.GatewayOnly)
	switch {
	case hasUncounted && fn.Observed:
		return oldPodsBlocker
	case hasUncounted && slices.ContainsFunc(pods, hasProxiedWatchdog):
		return proxyBlocker
	case hasUncounted && ownService:
		return uncountedServiceBlocker
	case hasUncounted:
		return noWatchdogBlocker
	}
	for _, p := range fn.ServicePorts {
		if p.Target != 0 { // fwatchdog counts the requests to one port
			return function.ScaleToZeroBlocker{
				Cause:  fmt.Sprintf("its Service (weir/service) also leads to port %d of the pods, whose requests fwatchdog does not count", p.Target),
				Remedy: "if that port is not needed at zero, move it to another Service, and set weir/service to the name of the first",
			}
		}
	}
	return function.ScaleToZeroBlocker{}
}
