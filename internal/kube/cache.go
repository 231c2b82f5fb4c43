package kube

import (
	"cmp"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/services"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// objectCache stores the workloads that are functions and all live pods, as the watches report them,
// and publishes the functions to the Fleet. It stores all pods, with a few hundred bytes each,
// because a workload may be marked as a function later.
type objectCache struct {
	log *slog.Logger
	// sendEvent sends an Event about an object if this instance is the leader, and
	// returns whether it is.
	sendEvent func(client.ObjectRef, function.Event) bool

	// serves reports whether this installation of weir serves a namespace. Nil means all.
	serves func(namespace string) bool
	// servicesChanged is called after a change that the functions' Services depend on. It must not
	// block. Nil means that weir does not use Services.
	servicesChanged func()

	mu         sync.Mutex
	fleet      *fleet.Fleet
	scopes     map[string]*watchScope
	namespaces map[string]*namespaceCache
}

// watchScope is one watched namespace, or all of them. Its functions are published
// once every resource was listed: without its pods a function would look scaled
// to zero.
type watchScope struct {
	unlisted map[string]bool
	// unreadable: it could not be listed yet, and weir serves the others meanwhile.
	unreadable bool
	// stale has the kinds of objects whose watch is denied.
	stale map[string]bool
	// records are those of its Lease. They are never modified, only replaced.
	records scaleRecords
}

// namespaceCache is the content of one namespace.
type namespaceCache struct {
	name string
	// published: its functions are in the Fleet.
	published          bool
	workloads          map[workloadKey]*workload
	nonFunctionsAtZero map[workloadKey]scaleTarget
	pods               map[string]*pod
	// replicaSetOwners has the controllers of the ReplicaSets that are not named after them.
	replicaSetOwners map[string]workloadKey
	serviceIndex     serviceIndex
	// replicaSets are by name.
	replicaSets map[string]replicaSet
	// hpas are the targets of the HPAs by name, hpaCount counts the HPAs of a
	// target.
	hpas     map[string]workloadKey
	hpaCount map[workloadKey]int
	// zeroHPAs are the names of the HPAs with minReplicas: 0.
	zeroHPAs []string
	// misconfigured are objects whose weir/function setting is invalid.
	misconfigured map[workloadKey]*misconfiguredObject
	// templates are those of all workloads, because a Service may also select pods of others than
	// functions. They are only stored if servicesChanged is set.
	templates map[workloadKey]services.PodTemplate
}

// The resources to list in every scope. The first two are also the kinds of
// workloads.
const (
	kindDeployments    = function.KindDeployment
	kindStatefulSets   = function.KindStatefulSet
	kindReplicaSets    = "ReplicaSet"
	kindPods           = "Pod"
	kindHPAs           = "HorizontalPodAutoscaler"
	kindLeases         = "Lease"
	kindServices       = "Service"
	kindEndpointSlices = "EndpointSlice"
	// serviceIndexResource are the Services as the cache stores them.
	serviceIndexResource = "targets of Services"
	// servicePortsResource are the ports of the functions' Services, which follow from all others.
	servicePortsResource = "ports of Services"
)

func newObjectCache(log *slog.Logger, scopes []string, sendEvent func(client.ObjectRef, function.Event) bool) *objectCache {
	c := &objectCache{log: log, sendEvent: sendEvent, scopes: map[string]*watchScope{}, namespaces: map[string]*namespaceCache{}}
	for _, ns := range scopes {
		c.scopes[ns] = &watchScope{unlisted: map[string]bool{kindDeployments: true, kindStatefulSets: true, kindPods: true, kindHPAs: true}, stale: map[string]bool{}}
	}
	return c
}

func (c *objectCache) setFleet(f *fleet.Fleet) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fleet = f
}

// Functions that take or return a namespaceCache need the lock.

func (c *objectCache) namespace(name string) *namespaceCache {
	ns := c.namespaces[name]
	if ns == nil {
		ns = &namespaceCache{
			name: name, workloads: map[workloadKey]*workload{}, nonFunctionsAtZero: map[workloadKey]scaleTarget{}, pods: map[string]*pod{},
			replicaSetOwners: map[string]workloadKey{}, hpas: map[string]workloadKey{}, hpaCount: map[workloadKey]int{},
			misconfigured: map[workloadKey]*misconfiguredObject{}, templates: map[workloadKey]services.PodTemplate{}, replicaSets: map[string]replicaSet{},
		}
		ns.published = c.synced(name)
		c.namespaces[name] = ns
	}
	return ns
}

func (c *objectCache) dropIfEmpty(ns *namespaceCache) {
	if len(ns.workloads)+len(ns.nonFunctionsAtZero)+len(ns.pods)+len(ns.hpas)+len(ns.misconfigured)+len(ns.templates)+len(ns.replicaSetOwners)+len(ns.replicaSets)+len(ns.serviceIndex.byName) == 0 {
		delete(c.namespaces, ns.name)
	}
}

// namespacesOf returns the namespaces of a scope.
func (c *objectCache) namespacesOf(scope string) []*namespaceCache {
	if scope != client.AllNamespaces {
		return []*namespaceCache{c.namespace(scope)}
	}
	all := make([]*namespaceCache, 0, len(c.namespaces))
	for _, ns := range c.namespaces {
		all = append(all, ns)
	}
	return all
}

func (c *objectCache) scopeOf(namespace string) *watchScope {
	if s := c.scopes[namespace]; s != nil {
		return s
	}
	return c.scopes[client.AllNamespaces]
}

// synced reports whether everything in a namespace was listed, and weir serves it.
func (c *objectCache) synced(namespace string) bool {
	s := c.scopeOf(namespace)
	return s != nil && len(s.unlisted) == 0 && (c.serves == nil || c.serves(namespace))
}

// isListed reports whether everything in a scope was listed.
func (c *objectCache) isListed(scope string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.scopes[scope].unlisted) == 0
}

// refreshServed publishes or removes the functions of a namespace, or of client.AllNamespaces, after a change of Leases.
func (c *objectCache) refreshServed(namespace string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if namespace == client.AllNamespaces || c.namespaces[namespace] != nil {
		for _, ns := range c.namespacesOf(namespace) {
			c.refreshNamespace(ns)
		}
	}
}

func (c *objectCache) refreshNamespace(ns *namespaceCache) {
	synced := c.synced(ns.name)
	if synced == ns.published {
		return
	}
	ns.published = synced
	if synced {
		for _, p := range ns.pods {
			ns.assignToWorkload(p)
		}
		for key := range ns.workloads {
			c.publishFunction(ns, key.name)
		}
		return
	}
	for _, w := range ns.workloads {
		if w.published != nil {
			c.fleet.Delete(w.ref)
			w.published = nil
		}
	}
}

// markListed records that a resource was listed in a scope. After the last one it
// publishes all functions of the scope.
func (c *objectCache) markListed(scope, resource string) {
	s := c.scopes[scope]
	if !s.unlisted[resource] {
		return
	}
	delete(s.unlisted, resource)
	if len(s.unlisted) > 0 {
		if s.unlisted[servicePortsResource] {
			c.servicesChanged()
		}
		return
	}
	for _, ns := range c.namespacesOf(scope) {
		c.refreshNamespace(ns)
	}
	if s.unreadable {
		s.unreadable = false
		c.log.Info("namespace can be read now", "namespace", scope)
	}
	c.checkSynced()
}

// putWorkload stores the new state of a Deployment or StatefulSet.
func (c *objectCache) putWorkload(parsed parsedObject) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ns := c.namespace(parsed.ref.Namespace)
	key := keyOf(parsed.ref)
	c.putPodTemplate(ns, parsed)
	delete(ns.nonFunctionsAtZero, key)
	if parsed.workload == nil {
		if t := parsed.target; t.uid != "" && t.replicas == 0 {
			ns.nonFunctionsAtZero[key] = t
		}
		c.putMisconfigured(ns, parsed)
		c.removeWorkload(ns, key)
		return
	}
	delete(ns.misconfigured, key)
	w := ns.workloads[key]
	if w != nil && w.uid != parsed.workload.uid {
		c.removeWorkload(ns, key) // recreated, and the watch missed the deletion
		w = nil
	}
	if w != nil {
		c.detectReplicaDrift(ns, w, parsed.workload)
		c.reportKeyChange(w, parsed.workload)
	}
	if w == nil {
		w = parsed.workload
		ns.workloads[key] = w
		c.assignPods(ns, w)
	} else if w.update(parsed.workload) {
		c.assignPods(ns, w)
	}
	c.publishFunction(ns, key.name)
}

func (c *objectCache) deleteWorkload(kind string, name types.NamespacedName) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ns, key := c.namespace(name.Namespace), workloadKey{kind, name.Name}
	delete(ns.misconfigured, key)
	delete(ns.nonFunctionsAtZero, key)
	c.removePodTemplate(ns, key)
	c.removeWorkload(ns, key)
	c.dropIfEmpty(ns)
}

// workloadNames returns the names of a kind that deleteWorkload has something to delete for.
func (ns *namespaceCache) workloadNames(kind string) iter.Seq[string] {
	names := map[string]bool{}
	for _, keys := range []iter.Seq[workloadKey]{
		maps.Keys(ns.workloads), maps.Keys(ns.nonFunctionsAtZero), maps.Keys(ns.templates), maps.Keys(ns.misconfigured),
	} {
		for key := range keys {
			if key.kind == kind {
				names[key.name] = true
			}
		}
	}
	return maps.Keys(names)
}

func (c *objectCache) removeWorkload(ns *namespaceCache, key workloadKey) {
	w := ns.workloads[key]
	if w == nil {
		return
	}
	delete(ns.workloads, key)
	if w.published != nil {
		c.fleet.Delete(w.ref) // before another workload of that name is published
		w.published = nil
	}
	for _, p := range slices.Clone(w.pods) {
		c.reassignPod(ns, p)
	}
	c.publishFunction(ns, key.name)
}

func (c *objectCache) putPod(namespace string, p *pod) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ns := c.namespace(namespace)
	old := ns.pods[p.Info.Name]
	if old != nil {
		p.CountCrashes(&old.Pod)
	}
	ns.pods[p.Info.Name] = p
	var before *workload
	if old != nil {
		before = old.workload
		ns.unassignFromWorkload(old)
	}
	if !c.synced(namespace) {
		return
	}
	ns.assignToWorkload(p)
	if before != nil && before != p.workload {
		c.publishFunction(ns, before.ref.Name)
	}
	if p.workload != nil {
		c.publishFunction(ns, p.workload.ref.Name)
	}
}

func (c *objectCache) deletePod(name types.NamespacedName) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ns := c.namespace(name.Namespace)
	c.removePod(ns, name.Name)
	c.dropIfEmpty(ns)
}

func (c *objectCache) removePod(ns *namespaceCache, name string) {
	p := ns.pods[name]
	if p == nil {
		return
	}
	delete(ns.pods, name)
	w := p.workload
	ns.unassignFromWorkload(p)
	if w != nil {
		c.publishFunction(ns, w.ref.Name)
	}
}

// putHPA stores the target of an HPA. An empty target means that the HPA was
// deleted.
func (c *objectCache) putHPA(name types.NamespacedName, target workloadKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.setHPATarget(c.namespace(name.Namespace), name.Name, target)
}

func (c *objectCache) setHPATarget(ns *namespaceCache, name string, target workloadKey) {
	if target == (workloadKey{}) {
		ns.setHPAScalesToZero(name, false)
	}
	old := ns.hpas[name]
	if old == target {
		return
	}
	delete(ns.hpas, name)
	if old != (workloadKey{}) {
		ns.hpaCount[old]--
		if ns.hpaCount[old] == 0 {
			delete(ns.hpaCount, old)
		}
		c.publishFunction(ns, old.name)
	}
	if target != (workloadKey{}) {
		ns.hpas[name] = target
		ns.hpaCount[target]++
		c.publishFunction(ns, target.name)
	}
}

// publishFunction puts the function of a name into the Fleet if it has changed. If a
// Deployment and a StatefulSet have the same name, only the Deployment is served.
func (c *objectCache) publishFunction(ns *namespaceCache, name string) {
	if !c.synced(ns.name) {
		return
	}
	w, hidden := ns.workloads[workloadKey{kindDeployments, name}], ns.workloads[workloadKey{kindStatefulSets, name}]
	if w == nil {
		w, hidden = hidden, nil
	}
	if w == nil {
		return
	}
	w.hidden = false
	if hidden != nil && !hidden.hidden {
		c.unpublishFunction(hidden)
	}
	ns.updatePortRule(w)
	c.syncReadyAtZero(w)
	fn := w.toFunction(ns.hpaCount[workloadKey{w.kind, name}] > 0)
	c.keepOwnReplicas(w, fn)
	w.zeroHPA = ns.scaleToZeroHPAOf(workloadKey{w.kind, name})
	w.markOverduePods(time.Now())
	ns.fillVersions(w, fn)
	fn.ZeroBlocker, fn.OOMKill = c.scaleToZeroBlocker(w), w.lastOOMKill()
	if w.published != nil && w.publishedConfig == w.config && w.published.OOMKill == fn.OOMKill && sameState(w.published, fn) {
		return
	}
	w.published, w.publishedConfig = fn, w.config
	c.fleet.Put(fn)
	c.reportWarnings(w)
}

func (c *objectCache) unpublishFunction(w *workload) {
	w.hidden = true
	if w.published != nil {
		c.fleet.Delete(w.ref)
		w.published = nil
	}
	c.reportWarnings(w)
}

// Pods and workloads.

// assignPods reassigns the pods that match a new selector, or matched the old one.
func (c *objectCache) assignPods(ns *namespaceCache, w *workload) {
	if !c.synced(ns.name) {
		return // markListed assigns all pods
	}
	for _, p := range ns.pods {
		if w.selector.Matches(p.labels) || p.workload == w {
			c.reassignPod(ns, p)
		}
	}
}

// reassignPod assigns a pod, and publishes its old and its new function.
func (c *objectCache) reassignPod(ns *namespaceCache, p *pod) {
	before := p.workload
	ns.assignToWorkload(p)
	if before == p.workload {
		return
	}
	for _, w := range []*workload{before, p.workload} {
		if w != nil {
			c.publishFunction(ns, w.ref.Name)
		}
	}
}

// assignToWorkload adds a pod to the workload that it belongs to.
func (ns *namespaceCache) assignToWorkload(p *pod) {
	w := ns.workloadOf(p)
	if w == p.workload && (w == nil || slices.Contains(w.pods, p)) {
		return
	}
	ns.unassignFromWorkload(p)
	p.workload = w
	if w != nil {
		i, _ := slices.BinarySearchFunc(w.pods, p.Info.Name, func(q *pod, name string) int { return cmp.Compare(q.Info.Name, name) })
		w.pods = slices.Insert(w.pods, i, p)
	}
}

func (ns *namespaceCache) unassignFromWorkload(p *pod) {
	if w := p.workload; w != nil {
		w.pods = slices.DeleteFunc(w.pods, func(q *pod) bool { return q == p })
		p.workload = nil
	}
}

// lockAndMarkListed is markListed for a caller without the lock.
func (c *objectCache) lockAndMarkListed(scope, resource string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.markListed(scope, resource)
}
