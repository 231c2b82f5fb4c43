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
			client.NewWatch(p.watcher, a.Apps.Deployments(ns), workloadStore(p.cache, ns, "deployments.apps", kindDeployments, readDeployment)),
			client.NewWatch(p.watcher, a.Apps.StatefulSets(ns), workloadStore(p.cache, ns, "statefulsets.apps", kindStatefulSets, readStatefulSet)),
			client.NewWatch(p.watcher, a.Core.Pods(ns), podStore(p.cache, ns, &p.prometheus)),
			client.NewWatch(p.watcher, a.Autoscaling.HorizontalPodAutoscalers(ns), hpaStore(p.cache, ns)),
			client.NewWatch(p.watcher, a.Apps.ReplicaSets(ns), replicaSetStore(p.cache, ns)),
			client.NewWatch(p.watcher, a.Core.Services(ns), serviceStore(p.cache, ns, p.services)))
		if p.services != nil {
			all = append(all,
				client.NewWatch(p.watcher, a.EndpointSlices.EndpointSlices(ns), p.services.SliceStore(ns, func() { p.cache.lockAndMarkListed(ns, kindEndpointSlices) })),
				client.NewWatch(p.watcher, a.Networking.Ingresses(ns), p.services.IngressStore(ns)))
		}
	}
	if p.cfg.Peers != "" {
		all = append(all, client.NewWatch(p.watcher, a.Core.Pods(p.cfg.Namespace), p.peers.Store()))
	}
	for _, ns := range p.cfg.PrometheusNamespaces {
		if !slices.Contains(p.scopes, ns) && !slices.Contains(p.scopes, client.AllNamespaces) { // else podStore has its pods
			all = append(all, client.NewWatch(p.watcher, a.Core.Pods(ns), p.prometheus.store(ns)))
		}
	}
	return all
}

// storedNamesFunc returns a function that lists the names of a scope. keys returns those of one namespace.
func (c *objectCache) storedNamesFunc(scope string, keys func(*namespaceCache) iter.Seq[string]) func() []types.NamespacedName {
	return func() (all []types.NamespacedName) {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, ns := range c.namespacesOf(scope) {
			for name := range keys(ns) {
				all = append(all, types.NamespacedName{Namespace: ns.name, Name: name})
			}
		}
		return all
	}
}

// workloadStore passes the workloads of one kind to the cache.
func workloadStore[T any](c *objectCache, scope, resource, kind string, parse func(*T) parsedObject) client.Store[T] {
	return client.Store[T]{
		Resource: resource, Scope: scope,
		Read: func(o *T) func() {
			parsed := parse(o)
			return func() { c.putWorkload(parsed) }
		},
		Remove:   func(name types.NamespacedName) { c.deleteWorkload(kind, name) },
		Stored:   c.storedNamesFunc(scope, func(ns *namespaceCache) iter.Seq[string] { return ns.workloadNames(kind) }),
		OnListed: func() { c.lockAndMarkListed(scope, kind) },
		OnStale:  func(stale bool) { c.setStale(scope, kind, stale) },
	}
}

// podStore passes all live pods to the cache, and those of Prometheus also to s.
func podStore(c *objectCache, scope string, s *prometheusPods) client.Store[corev1.Pod] {
	return client.Store[corev1.Pod]{
		Resource: "pods", Scope: scope, Fields: pods.LiveFieldSelector,
		Read: func(o *corev1.Pod) func() {
			namespace, parsed := readPod(o)
			name, addresses := client.NameOf(o), prometheusAddresses(o)
			return func() {
				s.put(name, addresses)
				c.putPod(namespace, parsed)
			}
		},
		Remove: func(name types.NamespacedName) {
			s.put(name, nil)
			c.deletePod(name)
		},
		Stored:   c.storedNamesFunc(scope, func(ns *namespaceCache) iter.Seq[string] { return maps.Keys(ns.pods) }),
		OnListed: func() { c.lockAndMarkListed(scope, kindPods) },
		OnStale:  func(stale bool) { c.setStale(scope, kindPods, stale) },
	}
}

// hpaStore finds the functions that an HPA scales: weir only scales them to and from zero.
func hpaStore(c *objectCache, scope string) client.Store[autoscalingv2.HorizontalPodAutoscaler] {
	return client.Store[autoscalingv2.HorizontalPodAutoscaler]{
		Resource: "horizontalpodautoscalers.autoscaling", Scope: scope, EmptyIfDenied: true,
		Read: func(h *autoscalingv2.HorizontalPodAutoscaler) func() {
			name, target, toZero := client.NameOf(h), hpaTarget(h), h.Spec.MinReplicas != nil && *h.Spec.MinReplicas == 0
			return func() {
				c.putHPAScalesToZero(name, toZero)
				c.putHPA(name, target)
			}
		},
		Remove:   func(name types.NamespacedName) { c.putHPA(name, workloadKey{}) },
		Stored:   c.storedNamesFunc(scope, func(ns *namespaceCache) iter.Seq[string] { return maps.Keys(ns.hpas) }),
		OnListed: func() { c.lockAndMarkListed(scope, kindHPAs) },
	}
}
