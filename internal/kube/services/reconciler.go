package services

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	discoveryclient "k8s.io/client-go/kubernetes/typed/discovery/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/kube/client"
)

const (
	// SliceResource is the name of EndpointSlices in RBAC rules.
	SliceResource = "endpointslices.discovery.k8s.io"
	// SliceSelector is the label selector for the EndpointSlices of weir.
	SliceSelector = discoveryv1.LabelManagedBy + "=" + managedByWeir
	// reconcileInterval is the minimum time between two comparisons of all EndpointSlices.
	reconcileInterval = 50 * time.Millisecond
	// sliceWriteBatchSize is how many EndpointSlices are written before the next comparison, by parallelSliceWriters
	// at once.
	sliceWriteBatchSize, parallelSliceWriters = 100, 8
	// endpointRemovalTimeout limits how long an instance that stops waits for the leader to remove it.
	endpointRemovalTimeout = 30 * time.Second
)

// Workloads has the workloads that Services may select, and receives the results. The Reconciler may hold its
// lock while it calls a method.
type Workloads interface {
	// ServiceNamespaces returns the workloads of the namespaces that weir serves, and the scopes in which
	// everything was listed. byDefault is the setting of functions without one.
	ServiceNamespaces(byDefault string) (scopes []string, all []Namespace)
	// SetServiceResults publishes the results for all functions in the given scopes.
	SetServiceResults(scopes []string, results map[function.Ref]Result)
	// IsServed reports whether the Services of a namespace are known, and weir serves it.
	IsServed(namespace string) bool
	// IsReadyAtZero reports whether a function has the setting weir/ready-at-zero.
	IsReadyAtZero(function.Ref) bool
}

// Config configures a Reconciler. Call Trigger when an answer of Workloads, IsLeader or Addresses changes.
type Config struct {
	Log       *slog.Logger
	Errors    *client.ErrorLog
	Workloads Workloads
	IsLeader  func() bool
	// Addresses returns those of the instances of weir that accept connections, sorted.
	Addresses func() map[discoveryv1.AddressType][]string
	// AllFunctions: weir also looks for the Services of functions without the setting weir/service.
	AllFunctions bool
}

// Reconciler leads callers of the functions' own Services to weir while no pod is ready. Every instance
// knows the ports; the leader writes the EndpointSlices.
type Reconciler struct {
	cfg Config
	// byDefault is the value of Spec.Service for functions without one.
	byDefault string
	changed   chan struct{} // has an element after a change

	mu sync.Mutex
	// services are all Services by namespace and name, slices those that weir has written.
	services  map[string]map[string]*Service
	slices    map[types.NamespacedName]*endpointSlice
	ingresses map[types.NamespacedName]albIngress
	// assigned has the ports that the leader has assigned but not written yet.
	assigned map[portKey]int
	released map[int]time.Time
	// readySlices has the slices that should list weir as ready, for each function with weir/ready-at-zero.
	readySlices map[function.Ref]readyAtZeroSlices
	// handovers has the slices that still list weir, until the function's pods have taken over.
	handovers map[types.NamespacedName]*handoverToPods
	// timer triggers the next update, if one of these needs another check.
	timer *time.Timer
}

// portKey identifies a port of a Service.
type portKey struct{ namespace, service, port string }

// New returns a Reconciler without any objects.
func New(cfg Config) *Reconciler {
	s := &Reconciler{
		cfg: cfg, changed: make(chan struct{}, 1),
		services: map[string]map[string]*Service{}, slices: map[types.NamespacedName]*endpointSlice{},
		assigned: map[portKey]int{}, released: map[int]time.Time{}, ingresses: map[types.NamespacedName]albIngress{},
	}
	if cfg.AllFunctions {
		s.byDefault = function.AutoService
	}
	return s
}

// Trigger makes Run compare the EndpointSlices. It never blocks.
func (s *Reconciler) Trigger() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// PutService stores a Service.
func (s *Reconciler) PutService(read *Service) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.services[read.Name.Namespace] == nil {
		s.services[read.Name.Namespace] = map[string]*Service{}
	}
	s.services[read.Name.Namespace][read.Name.Name] = read
	s.Trigger()
}

// DeleteService forgets a Service.
func (s *Reconciler) DeleteService(name types.NamespacedName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.services[name.Namespace], name.Name)
	s.Trigger()
}

// ServiceNames returns the names of all stored Services.
func (s *Reconciler) ServiceNames() (names []types.NamespacedName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, all := range s.services {
		for _, svc := range all {
			names = append(names, svc.Name)
		}
	}
	return names
}

// putSlice stores a slice, unless a newer version is known from weir's own write.
func (s *Reconciler) putSlice(read *endpointSlice) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.slices[read.name]
	if old != nil && client.IsNewerVersion(old.version, read.version) {
		return
	}
	read.setTimestamps(old)
	s.slices[read.name] = read
	if old == nil || !old.sameContent(read) {
		s.Trigger()
	}
}

func (s *Reconciler) deleteSlice(name types.NamespacedName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old := s.slices[name]; old != nil {
		delete(s.slices, name)
		for _, p := range old.ports {
			s.released[p.port] = time.Now()
		}
	}
	s.Trigger()
}

// Run publishes the ports of the functions, and writes the EndpointSlices while this instance is the
// leader.
func (s *Reconciler) Run(ctx context.Context, api discoveryclient.EndpointSlicesGetter) {
	retries := sliceRetries{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.changed:
		}
		writes := slices.DeleteFunc(s.reconcile(), retries.shouldDelay)
		if len(writes) > sliceWriteBatchSize {
			writes = writes[:sliceWriteBatchSize]
			s.Trigger()
		}
		retries.recordErrors(writes, s.write(ctx, api, writes), s.Trigger)
		if wait.Sleep(ctx, reconcileInterval) != nil {
			return
		}
	}
}

// sliceWrite is an EndpointSlice to create, update or delete.
type sliceWrite struct {
	slice  *endpointSlice
	remove bool
	// check: nothing is written, but the endpoints of the Service are checked for this handover.
	check *handoverToPods
	// urgent: the function has no ready pod, so its callers need the endpoints now.
	urgent bool
	// switchesCondition: it belongs to a switch of weir/ready-at-zero.
	switchesCondition bool
}

// reconcile publishes the ports of all functions, and returns the EndpointSlices that the leader has to
// write, the urgent ones first.
func (s *Reconciler) reconcile() (writes []sliceWrite) {
	u := reconciliation{
		Reconciler: s, leader: s.cfg.IsLeader(), addresses: s.cfg.Addresses(), wanted: map[types.NamespacedName]bool{},
		nextHandovers: map[types.NamespacedName]*handoverToPods{},
	}
	scopes, namespaces := s.cfg.Workloads.ServiceNamespaces(s.byDefault)
	results := map[function.Ref]Result{}
	s.mu.Lock()
	u.ports, u.used = s.knownPorts()
	s.readySlices = map[function.Ref]readyAtZeroSlices{}
	ingressBlockers := s.ingressBlockers()
	for _, ns := range namespaces {
		for _, fn := range ns.Workloads {
			if fn.AtZero.Enabled && (fn.Setting == "" || fn.Setting == function.NoService) {
				ref := function.Ref{Name: fn.Name, Namespace: ns.Name}
				results[ref], s.readySlices[ref] = Result{ReadyAtZeroUnused: true}, readyAtZeroSlices{}
			}
		}
		for fn, chosen := range chooseServices(s.services[ns.Name], ns.Workloads) {
			awaited := fn.Recent && len(chosen.services) == 0 && chosen.problem == ""
			if awaited {
				time.AfterFunc(MissingServiceGracePeriod, s.Trigger)
			}
			result := Result{Problem: chosen.problem, ZeroBlocker: chosen.zeroBlocker, Wanted: true}
			ref := function.Ref{Name: fn.Name, Namespace: ns.Name}
			if fn.AtZero.Enabled {
				s.readySlices[ref] = u.readyAtZeroSlicesOf(fn, chosen.services)
				result.ReadyAtZeroUnused = !s.readySlices[ref].used && !awaited
			}
			for _, svc := range chosen.services {
				result.Ports = append(result.Ports, u.reconcileService(fn, svc)...)
				result.ZeroBlocker = cmp.Or(result.ZeroBlocker, ingressBlockers[svc.Name])
			}
			slices.SortFunc(result.Ports, func(a, b function.ServicePort) int { return cmp.Compare(a.Listen, b.Listen) })
			results[ref] = result
		}
	}
	for name, old := range s.slices {
		if u.leader && !u.wanted[name] && s.cfg.Workloads.IsServed(name.Namespace) {
			u.writes = append(u.writes, sliceWrite{slice: old, remove: true})
		}
	}
	s.handovers = u.nextHandovers
	if s.timer != nil {
		s.timer.Stop()
	}
	if u.requeueAfter > 0 {
		s.timer = time.AfterFunc(u.requeueAfter, s.Trigger)
	}
	s.mu.Unlock()
	s.cfg.Workloads.SetServiceResults(scopes, results)
	slices.SortFunc(u.writes, compareWrites)
	return u.writes
}

// reconciliation collects what reconcile finds. It is used with the lock of services.
type reconciliation struct {
	*Reconciler
	leader    bool
	addresses map[discoveryv1.AddressType][]string // of weir
	ports     map[portKey]int
	used      map[int]portKey

	wanted map[types.NamespacedName]bool // the EndpointSlices that should exist
	writes []sliceWrite
	// nextHandovers are those that go on. requeueAfter is when they need the next update, or 0.
	nextHandovers map[types.NamespacedName]*handoverToPods
	requeueAfter  time.Duration
}

// reconcileService returns the ports of one Service of a function, and adds its EndpointSlices that differ from the
// present ones. A port without an assignment is left out until the leader has assigned one.
func (u *reconciliation) reconcileService(fn *Workload, svc *Service) (ports []function.ServicePort) {
	var endpointPorts []endpointPort
	for _, p := range svc.Ports {
		target := fn.targetPort(p)
		if !fn.isProxiedPort(target) {
			continue
		}
		key := portKey{svc.Name.Namespace, svc.Name.Name, p.Name}
		if u.ports[key] == 0 && u.leader {
			u.ports[key] = u.assignPort(key, u.used)
		}
		port := u.ports[key]
		if port == 0 {
			continue
		}
		if target == fn.Port {
			target = 0
		}
		ports = append(ports, function.ServicePort{Listen: port, Target: target, TCP: p.TCP, Detect: p.Undeclared && fn.hasObserver})
		endpointPorts = append(endpointPorts, endpointPort{p.Name, port})
	}
	if len(ports) == 0 {
		return nil
	}
	for _, family := range svc.families {
		slice := &endpointSlice{
			name:    types.NamespacedName{Namespace: svc.Name.Namespace, Name: sliceName(svc.Name.Name, family)},
			service: svc.Name.Name, owner: svc.uid, family: family, addresses: u.addresses[family], ports: endpointPorts,
		}
		u.wanted[slice.name] = true
		old := u.slices[slice.name]
		if fn.AtZero.Enabled && u.leader {
			u.chooseCondition(fn, slice, old)
		}
		if !u.leader || old == nil && len(slice.addresses) == 0 || old != nil && old.sameContent(slice) {
			continue
		}
		w := sliceWrite{slice: slice, urgent: !fn.Ready || fn.AtZero.Needed}
		if old != nil {
			slice.version, w.switchesCondition = old.version, fn.AtZero.Enabled && old.condition != slice.condition
		}
		u.writes = append(u.writes, w)
	}
	return ports
}

// compareWrites orders urgent writes before others.
func compareWrites(a, b sliceWrite) int {
	switch {
	case a.urgent && !b.urgent:
		return -1
	case b.urgent && !a.urgent:
		return 1
	}
	return compareNames(a.slice.name, b.slice.name)
}

func compareNames(a, b types.NamespacedName) int {
	return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
}

// knownPorts returns the ports by the Services' ports, and those in use. If two slices have the same
// port, it belongs to the first. The caller holds the lock.
func (s *Reconciler) knownPorts() (ports map[portKey]int, used map[int]portKey) {
	ports, used = map[portKey]int{}, map[int]portKey{}
	add := func(key portKey, port int) bool {
		owner, taken := used[port]
		if port < firstServicePort || port > lastServicePort || taken && owner != key || ports[key] != 0 && ports[key] != port {
			return false
		}
		ports[key], used[port] = port, key
		return true
	}
	for _, name := range slices.SortedFunc(maps.Keys(s.slices), compareNames) {
		slice := s.slices[name]
		for _, p := range slice.ports {
			key := portKey{name.Namespace, slice.service, p.name}
			add(key, p.port)
			delete(s.assigned, key)
		}
	}
	for key, port := range s.assigned {
		if !add(key, port) {
			delete(s.assigned, key)
		}
	}
	return ports, used
}

// assignPort returns a free port, or 0 if there is none. The caller holds the lock.
func (s *Reconciler) assignPort(key portKey, used map[int]portKey) (portOrZero int) {
	const count = lastServicePort - firstServicePort + 1
	for i, start := 0, rand.N(count); i < count; i++ {
		port := firstServicePort + (start+i)%count
		if _, taken := used[port]; taken {
			continue
		}
		if at, found := s.released[port]; found {
			if time.Since(at) < releasedPortCooldown {
				continue
			}
			delete(s.released, port)
		}
		used[port], s.assigned[key] = key, port
		return port
	}
	s.cfg.Log.Error("no port left on weir for a Service", "namespace", key.namespace, "service", key.service, "ports", count)
	return 0
}

// write writes EndpointSlices, and returns the error of each write.
func (s *Reconciler) write(ctx context.Context, api discoveryclient.EndpointSlicesGetter, writes []sliceWrite) []error {
	errs := make([]error, len(writes))
	var all errgroup.Group
	all.SetLimit(parallelSliceWriters)
	for i, w := range writes {
		all.Go(func() error {
			errs[i] = s.writeOne(ctx, api, w)
			return nil
		})
	}
	_ = all.Wait()
	return errs
}

func (s *Reconciler) writeOne(ctx context.Context, api discoveryclient.EndpointSlicesGetter, w sliceWrite) error {
	ctx, cancel := context.WithTimeout(ctx, client.WriteTimeout)
	defer cancel()
	name, slice := w.slice.name, api.EndpointSlices(w.slice.name.Namespace)
	call := client.APIRequest{Verb: "update", Resource: SliceResource, Namespace: name.Namespace}
	var written *discoveryv1.EndpointSlice
	var err error
	switch {
	case w.check != nil:
		s.checkPodEndpointsReady(ctx, api, w.slice, w.check)
		return nil
	case w.remove:
		call.Verb = "delete"
		err = slice.Delete(ctx, name.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{ResourceVersion: &w.slice.version}})
		if err == nil || apierrors.IsNotFound(err) {
			err = nil
			s.deleteSlice(name)
		}
	case w.slice.version == "":
		call.Verb = "create"
		written, err = slice.Create(ctx, w.slice.toAPIObject(), metav1.CreateOptions{FieldManager: client.FieldManager})
	default:
		written, err = slice.Update(ctx, w.slice.toAPIObject(), metav1.UpdateOptions{FieldManager: client.FieldManager})
	}
	s.cfg.Errors.Observe(call, err)
	switch {
	case err == nil && written != nil:
		s.putSlice(readSlice(written))
	case apierrors.IsNotFound(err): // deleted, and the watch has not reported it yet
		s.deleteSlice(name)
		return nil
	case apierrors.IsAlreadyExists(err):
		s.cfg.Errors.RecordFailure("slice "+name.Namespace+"/"+name.Name, client.ForbiddenGracePeriod, "EndpointSlice not created: another one has this name; delete it, and weir will create its own", call.Wrap(err))
	}
	return err
}

// AwaitEndpointRemoval returns when no EndpointSlice has one of the addresses of this instance, or after endpointRemovalTimeout.
func (s *Reconciler) AwaitEndpointRemoval(ctx context.Context, own []string) {
	ctx, cancel := context.WithTimeout(ctx, endpointRemovalTimeout)
	defer cancel()
	for s.hasEndpoint(own) {
		if wait.Sleep(ctx, reconcileInterval) != nil {
			s.cfg.Log.Warn("weir stops, but Services still have it as an endpoint: the leader has not updated their EndpointSlices", "waited", endpointRemovalTimeout)
			return
		}
	}
}

// hasEndpoint reports whether an EndpointSlice has one of the addresses.
func (s *Reconciler) hasEndpoint(addresses []string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, slice := range s.slices {
		if slices.ContainsFunc(slice.addresses, func(a string) bool { return slices.Contains(addresses, a) }) {
			return true
		}
	}
	return false
}

// SliceStore receives weir's EndpointSlices in a scope, and calls OnListed after each complete list.
func (s *Reconciler) SliceStore(scope string, onListed func()) client.Store[discoveryv1.EndpointSlice] {
	return client.Store[discoveryv1.EndpointSlice]{
		Resource: SliceResource, Scope: scope, Labels: SliceSelector, EmptyIfDenied: true,
		Read: func(o *discoveryv1.EndpointSlice) func() {
			parsed := readSlice(o)
			return func() { s.putSlice(parsed) }
		},
		Remove: s.deleteSlice,
		Stored: client.LockedKeysFunc(&s.mu, s.slices),
		OnListed: func() {
			onListed()
			s.Trigger()
		},
	}
}
