package kubespec

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
)

// This file decides whether weir can receive the connections to a Kubernetes Service while its function
// is at zero. The provider acts on that, and weir inject predicts it.

// Service has the fields that matter, with the names and values of the Kubernetes API.
type Service struct {
	Name, Type, ClusterIP                        string
	InternalTrafficPolicy, ExternalTrafficPolicy string
	HasSelector, PublishNotReadyAddresses        bool
	Ports                                        []Port
	Annotations                                  map[string]string
	LoadBalancerClass                            string
	WithoutNodePorts                             bool // allocateLoadBalancerNodePorts is false
}

// Port is a port of a Service.
type Port struct {
	Number   int
	Protocol string
}

// IsTCP is also true without a protocol.
func (p Port) IsTCP() bool { return p.Protocol == "" || p.Protocol == "TCP" }

// HasNodePorts reports whether clients outside the cluster can reach the Service.
func (s Service) HasNodePorts() bool { return s.Type == "NodePort" || s.Type == "LoadBalancer" }

// ServiceVerdict says what weir can do with a Service.
type ServiceVerdict struct {
	// Problem is why weir cannot accept its connections, or "".
	Problem string
	// ZeroBlocker is why some of its callers would fail at zero.
	ZeroBlocker function.ScaleToZeroBlocker

	name string
	// forDiscovery: it is headless or shared. Beside a usable Service, it is for finding pods, not for calling them.
	forDiscovery bool
}

// Check returns the verdict on a Service that selects one workload.
func (s Service) Check() ServiceVerdict {
	headless := s.ClusterIP == "None"
	v := ServiceVerdict{ZeroBlocker: s.loadBalancerBlocker(), name: s.Name, forDiscovery: headless}
	if s.PublishNotReadyAddresses {
		v.ZeroBlocker = function.ScaleToZeroBlocker{
			Cause:  fmt.Sprintf("the Service %s has publishNotReadyAddresses, so its callers are sent to pods that start or stop, and are refused", s.Name),
			Remedy: "remove that field",
		}
	}
	for _, p := range s.Ports {
		if !p.IsTCP() {
			v.ZeroBlocker = function.ScaleToZeroBlocker{
				Cause:  fmt.Sprintf("the Service %s has the port %d/%s, whose traffic weir cannot count and which starts no pod", s.Name, p.Number, p.Protocol),
				Remedy: "if that port is not needed at zero, move it to another Service, and set weir/service to the name of the first",
			}
		}
	}
	switch {
	case s.Type == "ExternalName":
		v.reject("its type is ExternalName")
	case headless:
		v.reject("it is headless, so clients connect to the addresses of pods")
	case !s.HasSelector:
		v.reject("it has no selector")
	case s.InternalTrafficPolicy == "Local":
		v.reject("its internalTrafficPolicy is Local, so only clients on the nodes of weir could reach it")
	case s.HasNodePorts() && s.ExternalTrafficPolicy == "Local":
		v.reject("its externalTrafficPolicy is Local, so clients could reach it only through the nodes of weir")
	case !slices.ContainsFunc(s.Ports, Port.IsTCP):
		v.reject("it has no TCP port")
	}
	return v
}

func (v *ServiceVerdict) reject(reason string) {
	v.Problem = cmp.Or(v.Problem, fmt.Sprintf("weir cannot accept connections to the Service %s: %s", v.name, reason))
	v.ZeroBlocker = function.ScaleToZeroBlocker{Cause: v.Problem, Remedy: "if its callers need not start the function, set weir/service to none or to the name of another Service"}
}

// WithSelectedWorkloads returns the verdict if the Service selects the pods of the workloads with these names.
func (v ServiceVerdict) WithSelectedWorkloads(workloads []string) ServiceVerdict {
	const mostNames = 5
	if len(workloads) > 1 {
		names := slices.Sorted(slices.Values(workloads))
		if len(names) > mostNames {
			names = append(names[:mostNames], "…")
		}
		v.forDiscovery = true
		v.reject("it selects the pods of several workloads: " + strings.Join(names, ", "))
	}
	return v
}

// CombineVerdicts takes the verdicts on all Services of a function. It returns why none is usable, and why the function
// must not go to zero. Each may be zero.
func CombineVerdicts(all []ServiceVerdict) (problem string, zeroBlocker function.ScaleToZeroBlocker) {
	if len(all) > 0 && !slices.ContainsFunc(all, func(v ServiceVerdict) bool { return v.Problem == "" }) {
		return all[0].Problem, all[0].ZeroBlocker
	}
	for _, v := range all {
		if !v.forDiscovery {
			zeroBlocker = cmp.Or(zeroBlocker, v.ZeroBlocker)
		}
	}
	return "", zeroBlocker
}
