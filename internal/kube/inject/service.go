package inject

import (
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/kubespec"
)

// Which Services lead to a workload, and whether weir can use them.

func (b *manifestSet) servicesOf(namespace string, podLabels *node) []*node {
	return filter(b.index.find("Service", namespace, labelIndexTerms(podLabels)...), func(s *node) bool { return hasLabels(podLabels, s.get("spec", "selector")) })
}

// services returns the Services that select the workload's pods.
func (w *workload) services() []*node { return w.servicesOf(namespaceOf(w.node), w.podLabels()) }

func checkService(s *node) kubespec.ServiceVerdict {
	spec := s.get("spec")
	facts := kubespec.Service{
		Name: nameOf(s), Type: spec.get("type").String(), ClusterIP: spec.get("clusterIP").String(),
		InternalTrafficPolicy: spec.get("internalTrafficPolicy").String(), ExternalTrafficPolicy: spec.get("externalTrafficPolicy").String(),
		HasSelector: len(spec.get("selector").entries()) > 0, PublishNotReadyAddresses: yamlBooleans[spec.get("publishNotReadyAddresses").String()],
		Annotations: labelsAndAnnotations(s).Annotations, LoadBalancerClass: spec.get("loadBalancerClass").String(),
	}
	if allocate := spec.get("allocateLoadBalancerNodePorts"); !allocate.isMissingOrNull() {
		facts.WithoutNodePorts = !yamlBooleans[allocate.String()]
	}
	for _, p := range spec.get("ports").list() {
		facts.Ports = append(facts.Ports, kubespec.Port{Number: p.get("port").int(), Protocol: p.get("protocol").String()})
	}
	return facts.Check()
}

// checkServices sets the verdicts.
func (b *manifestSet) checkServices() {
	selected := map[*node][]string{}
	seen := map[[3]string]bool{} // the input may have a workload twice
	for _, w := range b.workloads {
		if id := [3]string{w.kind, w.namespace, w.name}; !seen[id] {
			seen[id] = true
			for _, s := range b.servicesOf(w.namespace, w.labels) {
				selected[s] = append(selected[s], w.name)
			}
		}
	}
	b.verdicts = map[*node]kubespec.ServiceVerdict{}
	for _, s := range b.allServices {
		b.verdicts[s] = checkService(s).WithSelectedWorkloads(selected[s])
	}
}

// serviceBlocker returns why the Services would make weir keep the workload running, and what to do, or "".
// setting is that of weir/service.
func (w *workload) serviceBlocker(setting string) (why string) {
	var verdicts []kubespec.ServiceVerdict
	for _, s := range w.services() {
		if setting == function.AutoService || setting == nameOf(s) {
			verdicts = append(verdicts, w.verdicts[s])
		}
	}
	for _, s := range w.relatedObjects(indexServiceByName, setting) {
		if v := checkService(s); v.Problem != "" { // it may have no selector
			verdicts = append(verdicts, v)
		}
	}
	_, blocker := kubespec.CombineVerdicts(verdicts)
	return blocker.String()
}
