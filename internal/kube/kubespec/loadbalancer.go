package kubespec

import (
	"encoding/json"

	"github.com/weir-run/weir/internal/base/function"
)

// Some load balancers send traffic to the addresses of pods. They skip the endpoints of weir, which name no pod
// of the Service, so behind them a function would stay at zero.

const (
	// ALBTargetKey is an annotation of Services and Ingresses.
	ALBTargetKey     = "alb.ingress.kubernetes.io/target-type"
	nlbTargetKey     = "service.beta.kubernetes.io/aws-load-balancer-nlb-target-type"
	nlbTypeKey       = "service.beta.kubernetes.io/aws-load-balancer-type"
	gkeNEGAnnotation = "cloud.google.com/neg"

	// AWSTargetTypeAdvice is the remedy for the target type ip.
	AWSTargetTypeAdvice = "use the target type instance"
	gkeNEGAdvice        = "set " + gkeNEGAnnotation + ` to {"ingress":false} and use a NodePort`
)

// LoadBalancerBlocker returns ServiceVerdict.ZeroBlocker for a sign of such a load balancer.
func LoadBalancerBlocker(sign, advice string) function.ScaleToZeroBlocker {
	return function.ScaleToZeroBlocker{
		Cause:  sign + ", so a load balancer sends its callers directly to pods and cannot start it from zero",
		Remedy: advice + ", or let the load balancer call an Ingress controller or weir's gateway",
	}
}

// loadBalancerBlocker returns ServiceVerdict.ZeroBlocker for a Service that says itself that it has such a load balancer.
func (s Service) loadBalancerBlocker() function.ScaleToZeroBlocker {
	has := func(what, advice string) function.ScaleToZeroBlocker {
		return LoadBalancerBlocker("the Service "+s.Name+" has "+what, advice)
	}
	var neg struct {
		Ingress bool           `json:"ingress"`
		Ports   map[string]any `json:"exposed_ports"`
	}
	_ = json.Unmarshal([]byte(s.Annotations[gkeNEGAnnotation]), &neg) // GKE creates no NEG for an invalid value
	class := s.LoadBalancerClass
	switch target := s.Annotations[nlbTargetKey]; {
	// GKE sets ingress on ordinary Services too, and also writes the status for groups of nodes.
	case neg.Ingress && s.Annotations[gkeNEGAnnotation+"-status"] != "", len(neg.Ports) > 0:
		return has("a network endpoint group of GKE ("+gkeNEGAnnotation+")", gkeNEGAdvice)
	case target == "ip", s.Annotations[nlbTypeKey] == "nlb-ip", s.Annotations[ALBTargetKey] == "ip",
		target == "" && (class == "eks.amazonaws.com/nlb" || class == "service.k8s.aws/nlb" && s.WithoutNodePorts):
		return has("the target type ip of AWS", AWSTargetTypeAdvice)
	}
	return function.ScaleToZeroBlocker{}
}
