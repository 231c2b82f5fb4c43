package kube

import (
	"net/netip"
	"unique"

	corev1 "k8s.io/api/core/v1"

	"github.com/weir-run/weir/internal/kube/pods"
)

// pod is a live pod, and its place in the cache.
type pod struct {
	pods.Pod
	// overdue: it has not been ready in time; see markOverduePods.
	overdue      bool
	labels       labelSet
	owner        workloadKey // kind and name of the controller, or empty
	workload     *workload   // nil if it belongs to none
	deletionCost string      // the deletion cost
}

func readPod(p *corev1.Pod) (namespace string, parsed *pod) {
	parsed = &pod{Pod: pods.Read(p), labels: labelSetOf(p.Labels), owner: controllerOf(p), deletionCost: p.Annotations[deletionCostKey]}
	parsed.Info.Controller, parsed.Info.Draining = parsed.owner.name, p.Annotations[drainingKey] == string(p.UID) && p.UID != ""
	return p.Namespace, parsed
}

// serves reports whether the pod shows that its version is good. It still does if it is full, or has failed one probe.
func (p *pod) serves() bool {
	isOnlyUnready := p.WasReady() && p.startFailure() == ""
	works := p.Info.Ready || isOnlyUnready
	return works && !p.Info.Stopping
}

// label is one label. Labels repeat in every pod of a function, so each string is
// stored once.
type label struct{ key, value unique.Handle[string] }

// labelSet implements labels.Labels.
type labelSet []label

func labelSetOf(set map[string]string) labelSet {
	all := make(labelSet, 0, len(set))
	for key, value := range set {
		all = append(all, label{unique.Make(key), unique.Make(value)})
	}
	return all
}

func (s labelSet) Lookup(key string) (string, bool) {
	for _, l := range s {
		if l.key.Value() == key {
			return l.value.Value(), true
		}
	}
	return "", false
}

func (s labelSet) Has(key string) bool { _, has := s.Lookup(key); return has }

func (s labelSet) Get(key string) string { value, _ := s.Lookup(key); return value }

// PodNameByIP returns NAME.NAMESPACE of the watched pod with an address. It returns "" if there is none, or if the
// pod has the address of its node. It searches all pods, so it is for requests of users only.
func (p *Provider) PodNameByIP(address netip.Addr) string {
	ip := address.String()
	p.cache.mu.Lock()
	defer p.cache.mu.Unlock()
	for _, ns := range p.cache.namespaces {
		for name, pod := range ns.pods {
			if pod.IP == ip && !pod.HostNetwork {
				return name + "." + ns.name
			}
		}
	}
	return ""
}
