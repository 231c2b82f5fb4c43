package services

import (
	"cmp"
	"maps"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/kubespec"
)

// Load balancers that cannot start a function, and that only an Ingress shows. Package kubespec has the others.

// albIngress is an Ingress of AWS that may have ip targets.
type albIngress struct {
	services []string
	// explicit: it names the target type. Otherwise only ip can work for a Service without node ports.
	explicit bool
}

// readIngress returns no Services for other Ingresses.
func readIngress(i *networkingv1.Ingress) (read albIngress) {
	target, class := i.Annotations[kubespec.ALBTargetKey], *cmp.Or(i.Spec.IngressClassName, new(i.Annotations["kubernetes.io/ingress.class"]))
	read.explicit = target == "ip"
	if !read.explicit && (target != "" || class != "alb") {
		return read
	}
	add := func(b *networkingv1.IngressBackend) {
		if b != nil && b.Service != nil {
			read.services = append(read.services, b.Service.Name)
		}
	}
	add(i.Spec.DefaultBackend)
	for _, rule := range i.Spec.Rules {
		for _, path := range cmp.Or(rule.HTTP, &networkingv1.HTTPIngressRuleValue{}).Paths {
			add(&path.Backend)
		}
	}
	return read
}

// ingressBlockers returns the reasons against zero of the Services behind Ingresses with ip targets. The caller holds the lock.
func (s *Reconciler) ingressBlockers() map[types.NamespacedName]function.ScaleToZeroBlocker {
	blockers := map[types.NamespacedName]function.ScaleToZeroBlocker{}
	for _, name := range slices.SortedFunc(maps.Keys(s.ingresses), compareNames) {
		for _, backend := range s.ingresses[name].services {
			if svc := s.services[name.Namespace][backend]; svc != nil && !svc.instanceTargets && (s.ingresses[name].explicit || !svc.external) {
				blockers[svc.Name] = kubespec.LoadBalancerBlocker("the Ingress "+name.Name+" has the target type ip of AWS", kubespec.AWSTargetTypeAdvice)
			}
		}
	}
	return blockers
}

// IngressStore receives the Ingresses of a scope.
func (s *Reconciler) IngressStore(scope string) client.Store[networkingv1.Ingress] {
	return client.Store[networkingv1.Ingress]{
		Resource: "ingresses.networking.k8s.io", Scope: scope, EmptyIfDenied: true,
		Read: func(o *networkingv1.Ingress) func() {
			name, parsed := client.NameOf(o), readIngress(o)
			return func() { s.putIngress(name, parsed) }
		},
		Remove:   func(name types.NamespacedName) { s.putIngress(name, albIngress{}) },
		Stored:   client.LockedKeysFunc(&s.mu, s.ingresses),
		OnListed: s.Trigger,
	}
}

// putIngress stores an Ingress. One without Services counts as deleted.
func (s *Reconciler) putIngress(name types.NamespacedName, ingress albIngress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.ingresses, name)
	if len(ingress.services) > 0 {
		s.ingresses[name] = ingress
	}
	s.Trigger()
}
