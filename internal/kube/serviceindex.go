package kube

import (
	"cmp"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/kubespec"
	"github.com/weir-run/weir/internal/kube/pods"
	"github.com/weir-run/weir/internal/kube/services"
)

// serviceIndex stores the Services of a namespace, to find the ports that they lead to.
type serviceIndex struct {
	byName map[string]*indexedService
	// byLabel has each Service under one label of its selector.
	byLabel map[[2]string][]*indexedService
}

type indexedService struct {
	name     string
	selector map[string]string
	ports    []pods.ServicePort
	label    [2]string
}

func (s *indexedService) selects(labels labelSet) bool {
	if s == nil {
		return false
	}
	for key, want := range s.selector {
		if value, found := labels.Lookup(key); !found || value != want {
			return false
		}
	}
	return true
}

// add uses the label that the fewest other Services use: all objects of a Helm release share some.
func (t *serviceIndex) add(s *indexedService) {
	if t.byName == nil {
		t.byName, t.byLabel = map[string]*indexedService{}, map[[2]string][]*indexedService{}
	}
	for key, value := range s.selector {
		if label := [2]string{key, value}; s.label[0] == "" || len(t.byLabel[label]) < len(t.byLabel[s.label]) {
			s.label = label
		}
	}
	t.byName[s.name], t.byLabel[s.label] = s, append(t.byLabel[s.label], s)
}

func (t *serviceIndex) remove(s *indexedService) {
	delete(t.byName, s.name)
	t.byLabel[s.label] = slices.DeleteFunc(t.byLabel[s.label], func(other *indexedService) bool { return other == s })
	if len(t.byLabel[s.label]) == 0 {
		delete(t.byLabel, s.label)
	}
}

// portsOf returns the ports portsOf a function's Services that may be for its requests, the most likely one first.
func (t *serviceIndex) portsOf(w *workload) (ports []pods.ServicePort) {
	var services []*indexedService
	if named := t.byName[w.config.spec.Service]; named.selects(w.config.podLabels) {
		services = append(services, named)
	} else {
		for _, l := range w.config.podLabels {
			for _, s := range t.byLabel[[2]string{l.key.Value(), l.value.Value()}] {
				if s.selects(w.config.podLabels) && !isAuxiliaryService(s.name, w.ref.Name) {
					services = append(services, s)
				}
			}
		}
	}
	slices.SortFunc(services, func(a, b *indexedService) int {
		return cmp.Or(order.TrueFirst(a.name == w.ref.Name, b.name == w.ref.Name), cmp.Compare(a.name, b.name))
	})
	metrics := intstr.FromInt32(int32(w.config.metricsPort))
	for _, s := range services {
		for _, p := range s.ports {
			if !pods.IsAuxiliaryPort(p.Name) && (p.Target != metrics || len(s.ports) == 1) {
				ports = append(ports, p)
			}
		}
	}
	slices.SortStableFunc(ports, func(a, b pods.ServicePort) int {
		return cmp.Or(order.TrueFirst(!a.TCP, !b.TCP), order.TrueFirst(pods.IsMainPort(a.Name), pods.IsMainPort(b.Name)),
			order.TrueFirst(!slices.Contains(kubespec.LikelyAuxiliaryPorts, a.Name), !slices.Contains(kubespec.LikelyAuxiliaryPorts, b.Name)))
	})
	return ports
}

// isAuxiliaryService reports whether a Service has a name such as FUNCTION-metrics.
func isAuxiliaryService(service, function string) bool {
	suffix, found := strings.CutPrefix(service, function+"-")
	return found && pods.IsAuxiliaryPort(suffix)
}

// updatePortRule brings w.rule up to date. The pointer changes only with the content.
func (ns *namespaceCache) updatePortRule(w *workload) {
	rule := w.config.rule
	rule.Targets = ns.serviceIndex.portsOf(w)
	if !reflect.DeepEqual(w.rule, &rule) {
		w.rule = &rule
	}
}

// putService stores the ports of a Service. One without a selector counts as deleted.
func (c *objectCache) putService(s *services.Service) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ns := c.namespace(s.Name.Namespace)
	c.indexService(ns, s)
	c.dropIfEmpty(ns)
}

func (c *objectCache) indexService(ns *namespaceCache, s *services.Service) {
	old := ns.serviceIndex.byName[s.Name.Name]
	if old != nil {
		if maps.Equal(old.selector, s.Selector) && slices.Equal(old.ports, s.Ports) {
			return
		}
		ns.serviceIndex.remove(old)
	}
	var latest *indexedService
	if len(s.Selector) > 0 {
		latest = &indexedService{name: s.Name.Name, selector: s.Selector, ports: s.Ports}
		ns.serviceIndex.add(latest)
	}
	if !c.synced(ns.name) {
		return // markListed publishes all functions
	}
	for key, w := range ns.workloads {
		if old.selects(w.config.podLabels) || latest.selects(w.config.podLabels) {
			c.publishFunction(ns, key.name)
		}
	}
}

// serviceStore finds the functions' ports, and also passes the Services to r unless that is nil.
func serviceStore(c *objectCache, scope string, r *services.Reconciler) client.Store[corev1.Service] {
	indexed := c.storedNamesFunc(scope, func(ns *namespaceCache) iter.Seq[string] { return maps.Keys(ns.serviceIndex.byName) })
	return client.Store[corev1.Service]{
		Resource: "services", Scope: scope, EmptyIfDenied: true,
		Read: func(o *corev1.Service) func() {
			parsed := services.Read(o)
			return func() {
				c.putService(parsed)
				if r != nil {
					r.PutService(parsed)
				}
			}
		},
		Remove: func(name types.NamespacedName) {
			c.putService(&services.Service{Name: name})
			if r != nil {
				r.DeleteService(name)
			}
		},
		Stored: func() []types.NamespacedName {
			if r != nil {
				return r.ServiceNames() // the index has only those with a selector
			}
			return indexed()
		},
		OnListed: func() {
			c.lockAndMarkListed(scope, serviceIndexResource)
			if r != nil {
				c.lockAndMarkListed(scope, kindServices)
				r.Trigger()
			}
		},
	}
}
