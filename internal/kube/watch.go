package kube

import (
	"iter"
	"maps"
	"slices"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/pods"
)

// watches returns a watch for every resource and scope, except for the Leases.
func (p *Provider) watches(a *client.API) []*client.Watch {
	var all []*client.Watch
	for _, ns := range p.scopes {
		all = append(all,
			client.NewWatch(p.watcher, a.Apps.Deployments(ns), workloadStore(p.view, ns, "deployments.apps", deployments, readDeployment)),
			client.NewWatch(p.watcher, a.Apps.StatefulSets(ns), workloadStore(p.view, ns, "statefulsets.apps", statefulSets, readStatefulSet)),
			client.NewWatch(p.watcher, a.Core.Pods(ns), podStore(p.view, ns, &p.scrapers)),
			client.NewWatch(p.watcher, a.Autoscaling.HorizontalPodAutoscalers(ns), hpaStore(p.view, ns)),
			client.NewWatch(p.watcher, a.Apps.ReplicaSets(ns), replicaSetStore(p.view, ns)),
			client.NewWatch(p.watcher, a.Core.Services(ns), serviceStore(p.view, ns, p.services)))
		if p.services != nil {
			all = append(all,
				client.NewWatch(p.watcher, a.EndpointSlices.EndpointSlices(ns), p.services.SliceStore(ns, func() { p.view.listed(ns, allSlices) })),
				client.NewWatch(p.watcher, a.Networking.Ingresses(ns), p.services.IngressStore(ns)))
		}
	}
	if p.cfg.Peers != "" {
		all = append(all, client.NewWatch(p.watcher, a.Core.Pods(p.cfg.Namespace), p.peers.Store()))
	}
	for _, ns := range p.cfg.PrometheusNamespaces {
		if !slices.Contains(p.scopes, ns) && !slices.Contains(p.scopes, client.AllNamespaces) { // else podStore has its pods
			all = append(all, client.NewWatch(p.watcher, a.Core.Pods(ns), p.scrapers.store(ns)))
		}
	}
	return all
}

// storedNames returns a function that lists the names of a scope. keys returns those of one namespace.
func (v *view) storedNames(scope string, keys func(*namespaceView) iter.Seq[string]) func() []types.NamespacedName {
	return func() (all []types.NamespacedName) {
		v.mu.Lock()
		defer v.mu.Unlock()
		for _, ns := range v.namespacesOf(scope) {
			for name := range keys(ns) {
				all = append(all, types.NamespacedName{Namespace: ns.name, Name: name})
			}
		}
		return all
	}
}

// workloadStore passes the workloads of one kind to the view.
func workloadStore[T any](v *view, scope, resource, kind string, parse func(*T) parsedObject) client.Store[T] {
	return client.Store[T]{
		Resource: resource, Scope: scope,
		Read: func(o *T) func() {
			parsed := parse(o)
			return func() { v.putWorkload(parsed) }
		},
		Remove:   func(name types.NamespacedName) { v.deleteWorkload(kind, name) },
		Stored:   v.storedNames(scope, func(ns *namespaceView) iter.Seq[string] { return ns.workloadNames(kind) }),
		OnListed: func() { v.listed(scope, kind) },
		OnStale:  func(stale bool) { v.setStale(scope, kind, stale) },
	}
}

// podStore passes all live pods to the view, and those of Prometheus also to s.
func podStore(v *view, scope string, s *scrapers) client.Store[corev1.Pod] {
	return client.Store[corev1.Pod]{
		Resource: "pods", Scope: scope, Fields: pods.Live,
		Read: func(o *corev1.Pod) func() {
			namespace, parsed := readPod(o)
			name, scraper := client.NameOf(o), scraperAddresses(o)
			return func() {
				s.put(name, scraper)
				v.putPod(namespace, parsed)
			}
		},
		Remove: func(name types.NamespacedName) {
			s.put(name, nil)
			v.deletePod(name)
		},
		Stored:   v.storedNames(scope, func(ns *namespaceView) iter.Seq[string] { return maps.Keys(ns.pods) }),
		OnListed: func() { v.listed(scope, allPods) },
		OnStale:  func(stale bool) { v.setStale(scope, allPods, stale) },
	}
}

// hpaStore finds the functions that an HPA scales: weir only scales them to and from zero.
func hpaStore(v *view, scope string) client.Store[autoscalingv2.HorizontalPodAutoscaler] {
	return client.Store[autoscalingv2.HorizontalPodAutoscaler]{
		Resource: "horizontalpodautoscalers.autoscaling", Scope: scope, EmptyIfDenied: true,
		Read: func(h *autoscalingv2.HorizontalPodAutoscaler) func() {
			name, target, toZero := client.NameOf(h), hpaTarget(h), h.Spec.MinReplicas != nil && *h.Spec.MinReplicas == 0
			return func() {
				v.putHPAMinimum(name, toZero)
				v.putHPA(name, target)
			}
		},
		Remove:   func(name types.NamespacedName) { v.putHPA(name, workloadKey{}) },
		Stored:   v.storedNames(scope, func(ns *namespaceView) iter.Seq[string] { return maps.Keys(ns.hpas) }),
		OnListed: func() { v.listed(scope, allHPAs) },
	}
}
