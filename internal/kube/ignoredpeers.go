package kube

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/pods"
)

// IgnoredPeers returns the addresses whose traffic no observer counts, always in the same order: those of
// weir, which counts its requests itself, those of Config.IgnorePeers, and those of Prometheus.
func (p *Provider) IgnoredPeers() []netip.Prefix {
	return slices.Concat(p.peers.PodAddresses(), p.cfg.IgnorePeers, p.prometheus.addresses())
}

// prometheusAddresses returns the addresses of a pod of Prometheus, and nil for other pods. Collectors that also
// send data, such as those of OpenTelemetry, are left out: their requests may be real work.
func prometheusAddresses(pod *corev1.Pod) []netip.Prefix {
	switch cmp.Or(pod.Labels["app.kubernetes.io/name"], pod.Labels["app"]) {
	case "prometheus", "prometheus-server", "prometheus-agent", "vmagent":
	default:
		return nil
	}
	// Old charts give Alertmanager the name of Prometheus.
	if cmp.Or(pod.Labels["app.kubernetes.io/component"], pod.Labels["component"]) == "alertmanager" {
		return nil
	}
	return pods.ExclusiveAddresses(pod)
}

type prometheusPods struct {
	mu   sync.Mutex
	pods map[types.NamespacedName][]netip.Prefix
}

// put stores the result of prometheusAddresses.
func (s *prometheusPods) put(name types.NamespacedName, addresses []netip.Prefix) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.pods, name)
	if len(addresses) > 0 {
		s.pods[name] = addresses
	}
}

func (s *prometheusPods) addresses() []netip.Prefix {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.Concat(slices.Collect(maps.Values(s.pods))...)
	slices.SortFunc(all, netip.Prefix.Compare)
	return all
}

// store receives the pods of a namespace that weir watches only for Prometheus.
func (s *prometheusPods) store(namespace string) client.Store[corev1.Pod] {
	return client.Store[corev1.Pod]{
		Resource: "pods", Scope: namespace, Fields: pods.LiveFieldSelector, EmptyIfDenied: true,
		Read: func(o *corev1.Pod) func() {
			name, addresses := client.NameOf(o), prometheusAddresses(o)
			return func() { s.put(name, addresses) }
		},
		Remove: func(name types.NamespacedName) { s.put(name, nil) },
		Stored: client.LockedKeysFunc(&s.mu, s.pods),
	}
}
