package kube

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/kube/services"
)

// This file connects the cache with package services.

// initServiceReconciler is called by New.
func (p *Provider) initServiceReconciler() {
	p.services = services.New(services.Config{
		Log: p.cfg.Log, Errors: p.errors, Workloads: p.cache, IsLeader: p.IsLeader, Addresses: p.peers.ServingAddresses,
		AllFunctions: p.cfg.Services == AllServices,
	})
	signal := p.services.Trigger
	p.cache.servicesChanged, p.peers.OnChange = signal, signal
	p.election.OnElected = func() {
		p.cache.sendPendingWarnings()
		signal()
	}
	for _, s := range p.cache.scopes {
		s.unlisted[kindServices], s.unlisted[kindEndpointSlices], s.unlisted[servicePortsResource] = true, true, true
	}
}

// AwaitEndpointRemoval returns when no EndpointSlice has the address of this instance any more, which is about to
// stop. The nodes still need time to notice. If no other instance can take over, it returns at once.
func (p *Provider) AwaitEndpointRemoval(ctx context.Context) {
	if own, replaceable := p.peers.OwnAddresses(); p.services != nil && replaceable {
		p.services.AwaitEndpointRemoval(ctx, own)
	}
}

// PrepareScaleToZero lists weir as a ready endpoint of the Services of a function with weir/ready-at-zero, and returns
// the time from which its last pod may be removed. If that is in the future, the caller must ask again then.
// If the pod is not removed, the change is undone after some seconds.
func (p *Provider) PrepareScaleToZero(ctx context.Context, ref function.Ref) (from time.Time, err error) {
	a := p.api.Load()
	if p.services == nil || a == nil {
		return time.Time{}, nil
	}
	return p.services.PrepareScaleToZero(ctx, a.EndpointSlices, ref)
}

// awaitScaleToZeroAllowed returns when the last pod of a function may be removed.
func (p *Provider) awaitScaleToZeroAllowed(ctx context.Context, ref function.Ref) error {
	for {
		from, err := p.PrepareScaleToZero(ctx, ref)
		if err != nil || !from.After(time.Now()) {
			return err
		}
		if err := wait.Sleep(ctx, time.Until(from)); err != nil {
			return err
		}
	}
}

// putPodTemplate stores the pod template of a workload.
func (c *objectCache) putPodTemplate(ns *namespaceCache, parsed parsedObject) {
	if c.servicesChanged == nil {
		return
	}
	key := keyOf(parsed.ref)
	if parsed.template.Labels == nil { // being deleted
		c.removePodTemplate(ns, key)
		return
	}
	old, w := ns.templates[key], ns.workloads[key]
	ns.templates[key] = parsed.template
	sameSetting := w == nil && parsed.workload == nil ||
		w != nil && parsed.workload != nil && w.config.spec.Service == parsed.workload.config.spec.Service &&
			w.config.rule.SlimFaas == parsed.workload.config.rule.SlimFaas && reflect.DeepEqual(w.config.containers, parsed.workload.config.containers)
	if !sameSetting || !reflect.DeepEqual(old, parsed.template) {
		c.servicesChanged()
	}
}

func (c *objectCache) removePodTemplate(ns *namespaceCache, key workloadKey) {
	if _, found := ns.templates[key]; found {
		delete(ns.templates, key)
		c.servicesChanged()
	}
}

// ServiceNamespaces returns the workloads of the namespaces that weir serves, and the scopes in which
// everything was listed. byDefault is the setting of functions without one.
func (c *objectCache) ServiceNamespaces(byDefault string) (scopes []string, all []services.Namespace) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, s := range c.scopes {
		if s.isListedForServices() {
			scopes = append(scopes, name)
		}
	}
	for _, ns := range c.namespaces {
		if !c.managesServicesIn(ns.name) {
			continue
		}
		one := services.Namespace{Name: ns.name, Workloads: make([]*services.Workload, 0, len(ns.templates))}
		for key, template := range ns.templates {
			fn := &services.Workload{PodTemplate: template, Name: key.name}
			hidden := key.kind == kindStatefulSets && ns.workloads[workloadKey{kindDeployments, key.name}] != nil
			if w := ns.workloads[key]; w != nil && !hidden {
				fn.Setting, fn.Explicit = cmp.Or(w.config.spec.Service, byDefault), w.config.spec.Service != ""
				ns.updatePortRule(w)
				fn.Port = w.config.containers.FunctionPort(w.rule)
				fn.Recent = time.Since(w.created) < services.MissingServiceGracePeriod
				fn.Ready, fn.AtZero = w.hasReadyPod(), w.readyAtZero()
			}
			one.Workloads = append(one.Workloads, fn)
		}
		all = append(all, one)
	}
	return scopes, all
}

// isListedForServices reports whether everything that the Services depend on was listed.
func (s *watchScope) isListedForServices() bool {
	return len(s.unlisted) == 0 || len(s.unlisted) == 1 && s.unlisted[servicePortsResource]
}

func (c *objectCache) managesServicesIn(namespace string) bool {
	return c.scopeOf(namespace).isListedForServices() && (c.serves == nil || c.serves(namespace))
}

// IsServed reports whether the Services of a namespace are known, and weir serves it. The namespace may
// have no workloads.
func (c *objectCache) IsServed(namespace string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.managesServicesIn(namespace)
}

// SetServiceResults publishes the results for all functions in the given scopes.
func (c *objectCache) SetServiceResults(scopes []string, results map[function.Ref]services.Result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, scope := range scopes {
		for _, ns := range c.namespacesOf(scope) {
			for key, w := range ns.workloads {
				result := results[w.ref]
				if slices.Equal(result.Ports, w.services.Ports) && result.Problem == w.services.Problem && result.ZeroBlocker == w.services.ZeroBlocker &&
					result.ReadyAtZeroUnused == w.services.ReadyAtZeroUnused && result.Wanted == w.services.Wanted {
					continue
				}
				w.services = result
				c.publishFunction(ns, key.name)
				if w.published != nil {
					c.reportWarnings(w)
				}
			}
		}
		c.markListed(scope, servicePortsResource)
	}
}

func (w *workload) readyAtZero() services.ReadyAtZero {
	if !w.config.spec.ReadyAtZero {
		return services.ReadyAtZero{}
	}
	scaledToZero := w.replicas == 0 || w.pendingWrite != nil && w.pendingWrite.replicas == 0
	return services.ReadyAtZero{Enabled: true, Needed: scaledToZero || !w.hasReadyPod()}
}

// IsReadyAtZero reports whether a function has the setting weir/ready-at-zero.
func (c *objectCache) IsReadyAtZero(ref function.Ref) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := c.servedWorkload(ref)
	return w != nil && w.config.spec.ReadyAtZero
}

// syncReadyAtZero has the slices compared if that state has changed.
func (c *objectCache) syncReadyAtZero(w *workload) {
	if state := w.readyAtZero(); state != w.notedReadyAtZero && c.servicesChanged != nil {
		w.notedReadyAtZero = state
		c.servicesChanged()
	}
}
