package kube

import (
	"cmp"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/services"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// view stores the workloads that are functions and all live pods, as the watches report them,
// and publishes the functions to the Fleet. It stores all pods, with a few hundred bytes each,
// because a workload may be marked as a function later.
type view struct {
	log *slog.Logger
	// SendEvent sends an Event about an object if this instance is the leader, and
	// returns whether it is.
	sendEvent func(client.ObjectRef, function.Event) bool

	// serves reports whether this installation of weir serves a namespace. Nil means all.
	serves func(namespace string) bool
	// servicesChanged is called after a change that the functions' Services depend on. It must not
	// block. Nil means that weir does not use Services.
	servicesChanged func()

	mu         sync.Mutex
	fleet      *fleet.Fleet
	scopes     map[string]*scope
	namespaces map[string]*namespaceView
}

// scope is one watched namespace, or all of them. Its functions are published
// once every resource was listed: without its pods a function would look scaled
// to zero.
type scope struct {
	missing map[string]bool
	// skipped: it could not be listed yet, and weir serves the others meanwhile.
	skipped bool
	// stale has the kinds of objects whose watch is denied.
	stale map[string]bool
}

// namespaceView is the content of one namespace.
type namespaceView struct {
	name string
	// published: its functions are in the Fleet.
	published bool
	workloads map[workloadKey]*workload
	// othersAtZero are the workloads without replicas that are not functions.
	othersAtZero map[workloadKey]target
	pods         map[string]*pod
	// replicaSetOwners has the controllers of the ReplicaSets that are not named after them.
	replicaSetOwners map[string]workloadKey
	targets          serviceTargets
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
	deployments  = function.KindDeployment
	statefulSets = function.KindStatefulSet
	replicaSets  = "ReplicaSet"
	allPods      = "Pod"
	allHPAs      = "HorizontalPodAutoscaler"
	allClaims    = "Lease"
	allServices  = "Service"
	allSlices    = "EndpointSlice"
	// allTargets are the Services as the view stores them.
	allTargets = "targets of Services"
	// servicePorts are the ports of the functions' Services, which follow from all others.
	servicePorts = "ports of Services"
)

func newView(log *slog.Logger, scopes []string, sendEvent func(client.ObjectRef, function.Event) bool) *view {
	v := &view{log: log, sendEvent: sendEvent, scopes: map[string]*scope{}, namespaces: map[string]*namespaceView{}}
	for _, ns := range scopes {
		v.scopes[ns] = &scope{missing: map[string]bool{deployments: true, statefulSets: true, allPods: true, allHPAs: true}, stale: map[string]bool{}}
	}
	return v
}

func (v *view) setFleet(f *fleet.Fleet) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.fleet = f
}

// Functions that take or return a namespaceView need the lock.

func (v *view) namespace(name string) *namespaceView {
	ns := v.namespaces[name]
	if ns == nil {
		ns = &namespaceView{
			name: name, workloads: map[workloadKey]*workload{}, othersAtZero: map[workloadKey]target{}, pods: map[string]*pod{},
			replicaSetOwners: map[string]workloadKey{}, hpas: map[string]workloadKey{}, hpaCount: map[workloadKey]int{},
			misconfigured: map[workloadKey]*misconfiguredObject{}, templates: map[workloadKey]services.PodTemplate{},
		}
		v.namespaces[name] = ns
	}
	return ns
}

func (v *view) dropIfEmpty(ns *namespaceView) {
	if len(ns.workloads)+len(ns.othersAtZero)+len(ns.pods)+len(ns.hpas)+len(ns.misconfigured)+len(ns.templates)+len(ns.replicaSetOwners)+len(ns.targets.byName) == 0 {
		delete(v.namespaces, ns.name)
	}
}

// namespacesOf returns the namespaces of a scope.
func (v *view) namespacesOf(scope string) []*namespaceView {
	if scope != client.AllNamespaces {
		return []*namespaceView{v.namespace(scope)}
	}
	all := make([]*namespaceView, 0, len(v.namespaces))
	for _, ns := range v.namespaces {
		all = append(all, ns)
	}
	return all
}

func (v *view) scopeOf(namespace string) *scope {
	if s := v.scopes[namespace]; s != nil {
		return s
	}
	return v.scopes[client.AllNamespaces]
}

// synced reports whether everything in a namespace was listed, and weir serves it.
func (v *view) synced(namespace string) bool {
	s := v.scopeOf(namespace)
	return s != nil && len(s.missing) == 0 && (v.serves == nil || v.serves(namespace))
}

// isListed reports whether everything in a scope was listed.
func (v *view) isListed(scope string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return len(v.scopes[scope].missing) == 0
}

// refresh publishes or removes the functions of namespaces after a change of Leases. decided
// reports whether it is known who serves a scope.
func (v *view) refresh(decided func(scope string) bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for name := range v.scopes {
		if decided(name) {
			v.markListed(name, allClaims)
		}
	}
	for _, ns := range v.namespaces {
		v.refreshNamespace(ns)
	}
}

func (v *view) refreshNamespace(ns *namespaceView) {
	synced := v.synced(ns.name)
	if synced == ns.published {
		return
	}
	ns.published = synced
	if synced {
		for _, p := range ns.pods {
			ns.assign(p)
		}
		for key := range ns.workloads {
			v.publish(ns, key.name)
		}
		return
	}
	for _, w := range ns.workloads {
		if w.published != nil {
			v.fleet.Delete(w.ref)
			w.published = nil
		}
	}
}

// markListed records that a resource was listed in a scope. After the last one it
// publishes all functions of the scope.
func (v *view) markListed(scope, resource string) {
	s := v.scopes[scope]
	if !s.missing[resource] {
		return
	}
	delete(s.missing, resource)
	if len(s.missing) > 0 {
		if s.missing[servicePorts] {
			v.servicesChanged()
		}
		return
	}
	for _, ns := range v.namespacesOf(scope) {
		v.refreshNamespace(ns)
	}
	if s.skipped {
		s.skipped = false
		v.log.Info("namespace can be read now", "namespace", scope)
	}
	v.checkSynced()
}

// putWorkload stores the new state of a Deployment or StatefulSet.
func (v *view) putWorkload(parsed parsedObject) {
	v.mu.Lock()
	defer v.mu.Unlock()
	ns := v.namespace(parsed.ref.Namespace)
	key := keyOf(parsed.ref)
	v.putTemplate(ns, parsed)
	delete(ns.othersAtZero, key)
	if parsed.workload == nil {
		if t := parsed.target; t.uid != "" && t.replicas == 0 {
			ns.othersAtZero[key] = t
		}
		v.putMisconfigured(ns, parsed)
		v.removeWorkload(ns, key)
		return
	}
	delete(ns.misconfigured, key)
	w := ns.workloads[key]
	if w != nil && w.uid != parsed.workload.uid {
		v.removeWorkload(ns, key) // recreated, and the watch missed the deletion
		w = nil
	}
	if w != nil {
		v.noteReplicas(ns, w, parsed.workload)
	}
	if w == nil {
		w = parsed.workload
		ns.workloads[key] = w
		v.assignPods(ns, w)
	} else if w.update(parsed.workload) {
		v.assignPods(ns, w)
	}
	v.publish(ns, key.name)
}

func (v *view) deleteWorkload(kind string, name types.NamespacedName) {
	v.mu.Lock()
	defer v.mu.Unlock()
	ns, key := v.namespace(name.Namespace), workloadKey{kind, name.Name}
	delete(ns.misconfigured, key)
	delete(ns.othersAtZero, key)
	v.removeTemplate(ns, key)
	v.removeWorkload(ns, key)
	v.dropIfEmpty(ns)
}

// workloadNames returns the names of a kind that deleteWorkload has something to delete for.
func (ns *namespaceView) workloadNames(kind string) iter.Seq[string] {
	names := map[string]bool{}
	for _, keys := range []iter.Seq[workloadKey]{
		maps.Keys(ns.workloads), maps.Keys(ns.othersAtZero), maps.Keys(ns.templates), maps.Keys(ns.misconfigured),
	} {
		for key := range keys {
			if key.kind == kind {
				names[key.name] = true
			}
		}
	}
	return maps.Keys(names)
}

func (v *view) removeWorkload(ns *namespaceView, key workloadKey) {
	w := ns.workloads[key]
	if w == nil {
		return
	}
	delete(ns.workloads, key)
	if w.published != nil {
		v.fleet.Delete(w.ref) // before another workload of that name is published
		w.published = nil
	}
	for _, p := range slices.Clone(w.pods) {
		v.reassignPod(ns, p)
	}
	v.publish(ns, key.name)
}

func (v *view) putPod(namespace string, p *pod) {
	v.mu.Lock()
	defer v.mu.Unlock()
	ns := v.namespace(namespace)
	old := ns.pods[p.Info.Name]
	if old != nil {
		p.CountCrashes(&old.Pod)
	}
	ns.pods[p.Info.Name] = p
	var before *workload
	if old != nil {
		before = old.workload
		ns.unassign(old)
	}
	if !v.synced(namespace) {
		return
	}
	ns.assign(p)
	if before != nil && before != p.workload {
		v.publish(ns, before.ref.Name)
	}
	if p.workload != nil {
		v.publish(ns, p.workload.ref.Name)
	}
}

func (v *view) deletePod(name types.NamespacedName) {
	v.mu.Lock()
	defer v.mu.Unlock()
	ns := v.namespace(name.Namespace)
	v.removePod(ns, name.Name)
	v.dropIfEmpty(ns)
}

func (v *view) removePod(ns *namespaceView, name string) {
	p := ns.pods[name]
	if p == nil {
		return
	}
	delete(ns.pods, name)
	w := p.workload
	ns.unassign(p)
	if w != nil {
		v.publish(ns, w.ref.Name)
	}
}

// putHPA stores the target of an HPA. An empty target means that the HPA was
// deleted.
func (v *view) putHPA(name types.NamespacedName, target workloadKey) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.setHPATarget(v.namespace(name.Namespace), name.Name, target)
}

func (v *view) setHPATarget(ns *namespaceView, name string, target workloadKey) {
	if target == (workloadKey{}) {
		ns.setZeroHPA(name, false)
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
		v.publish(ns, old.name)
	}
	if target != (workloadKey{}) {
		ns.hpas[name] = target
		ns.hpaCount[target]++
		v.publish(ns, target.name)
	}
}

// publish puts the function of a name into the Fleet if it has changed. If a
// Deployment and a StatefulSet have the same name, only the Deployment is served.
func (v *view) publish(ns *namespaceView, name string) {
	if !v.synced(ns.name) {
		return
	}
	w, hidden := ns.workloads[workloadKey{deployments, name}], ns.workloads[workloadKey{statefulSets, name}]
	if w == nil {
		w, hidden = hidden, nil
	}
	if w == nil {
		return
	}
	w.hidden = false
	if hidden != nil && !hidden.hidden {
		v.hide(hidden)
	}
	ns.updateRule(w)
	v.noteReadyAtZero(w)
	fn := w.function(ns.hpaCount[workloadKey{w.kind, name}] > 0)
	w.zeroHPA = ns.zeroHPAOf(workloadKey{w.kind, name})
	fn.KeepReason, fn.OOMKill = v.keepReason(w), w.lastOOMKill()
	if w.published != nil && w.publishedDetails == w.details && w.published.OOMKill == fn.OOMKill && sameState(w.published, fn) {
		return
	}
	w.published, w.publishedDetails = fn, w.details
	v.fleet.Put(fn)
	v.reportNotices(w)
}

func (v *view) hide(w *workload) {
	w.hidden = true
	if w.published != nil {
		v.fleet.Delete(w.ref)
		w.published = nil
	}
	v.reportNotices(w)
}

// Pods and workloads.

// assignPods reassigns the pods that match a new selector, or matched the old one.
func (v *view) assignPods(ns *namespaceView, w *workload) {
	if !v.synced(ns.name) {
		return // markListed assigns all pods
	}
	for _, p := range ns.pods {
		if w.selector.Matches(p.labels) || p.workload == w {
			v.reassignPod(ns, p)
		}
	}
}

// reassignPod assigns a pod, and publishes its old and its new function.
func (v *view) reassignPod(ns *namespaceView, p *pod) {
	before := p.workload
	ns.assign(p)
	if before == p.workload {
		return
	}
	for _, w := range []*workload{before, p.workload} {
		if w != nil {
			v.publish(ns, w.ref.Name)
		}
	}
}

// assign adds a pod to the workload that it belongs to.
func (ns *namespaceView) assign(p *pod) {
	w := ns.workloadOf(p)
	if w == p.workload && (w == nil || slices.Contains(w.pods, p)) {
		return
	}
	ns.unassign(p)
	p.workload = w
	if w != nil {
		i, _ := slices.BinarySearchFunc(w.pods, p.Info.Name, func(q *pod, name string) int { return cmp.Compare(q.Info.Name, name) })
		w.pods = slices.Insert(w.pods, i, p)
	}
}

func (ns *namespaceView) unassign(p *pod) {
	if w := p.workload; w != nil {
		w.pods = slices.DeleteFunc(w.pods, func(q *pod) bool { return q == p })
		p.workload = nil
	}
}

// listed is markListed for a caller without the lock.
func (v *view) listed(scope, resource string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.markListed(scope, resource)
}
