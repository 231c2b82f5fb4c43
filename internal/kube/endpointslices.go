package kube

import (
	"cmp"
	"context"
	"errors"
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
	"github.com/weir-run/weir/internal/kube/peers"
)

const (
	sliceResource = "endpointslices.discovery.k8s.io"
	// serviceInterval is the minimum time between two comparisons of all EndpointSlices.
	serviceInterval = 50 * time.Millisecond
	// sliceBatch is how many EndpointSlices are written before the next comparison, by sliceWriters
	// at once.
	sliceBatch, sliceWriters = 100, 8
	// releaseTimeout limits how long an instance that stops waits for the leader to remove it.
	releaseTimeout = 30 * time.Second
)

// services leads callers of the functions' own Services to weir while no pod is ready. Every instance
// knows the ports; the leader writes the EndpointSlices.
type services struct {
	log      *slog.Logger
	errors   *client.ErrorLog
	view     *view
	peers    *peers.Set
	isLeader func() bool
	// byDefault is the value of Spec.Service for functions without one.
	byDefault string
	changed   chan struct{} // has an element after a change

	mu sync.Mutex
	// services are all Services by namespace and name, slices those that weir has written.
	services  map[string]map[string]*service
	slices    map[types.NamespacedName]*endpointSlice
	ingresses map[types.NamespacedName]albIngress
	// assigned has the ports that the leader has assigned but not written yet.
	assigned map[portKey]int
	released map[int]time.Time
	// For functions with weir/ready-at-zero: the slices that should list weir, the leader's handovers, and
	// the timer of the next update.
	readySlices map[function.Ref]readySlices
	handovers   map[types.NamespacedName]*handover
	timer       *time.Timer
}

// portKey identifies a port of a Service.
type portKey struct{ namespace, service, port string }

func newServices(cfg Config, p *Provider) *services {
	s := &services{
		log: cfg.Log, errors: p.errors, view: p.view, peers: p.peers, isLeader: p.IsLeader, changed: make(chan struct{}, 1),
		services: map[string]map[string]*service{}, slices: map[types.NamespacedName]*endpointSlice{},
		assigned: map[portKey]int{}, released: map[int]time.Time{}, ingresses: map[types.NamespacedName]albIngress{},
	}
	if cfg.Services == AllServices {
		s.byDefault = function.AutoService
	}
	return s
}

// useServices is called by New.
func (p *Provider) useServices() {
	p.services = newServices(p.cfg, p)
	signal := p.services.signal
	p.view.servicesChanged, p.peers.OnChange = signal, signal
	p.election.OnElected = func() {
		p.view.sendPendingNotices()
		signal()
	}
	for _, s := range p.view.scopes {
		s.missing[allServices], s.missing[allSlices], s.missing[servicePorts] = true, true, true
	}
}

// signal makes run compare the EndpointSlices.
func (s *services) signal() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

func (s *services) putService(read *service) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.services[read.name.Namespace] == nil {
		s.services[read.name.Namespace] = map[string]*service{}
	}
	s.services[read.name.Namespace][read.name.Name] = read
	s.signal()
}

func (s *services) deleteService(name types.NamespacedName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.services[name.Namespace], name.Name)
	s.signal()
}

// serviceNames returns the names of all stored Services.
func (s *services) serviceNames() (names []types.NamespacedName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, all := range s.services {
		for _, svc := range all {
			names = append(names, svc.name)
		}
	}
	return names
}

// putSlice stores a slice, unless a newer version is known from weir's own write.
func (s *services) putSlice(read *endpointSlice) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.slices[read.name]
	if old != nil && client.IsNewer(old.version, read.version) {
		return
	}
	read.noteTimes(old)
	s.slices[read.name] = read
	if old == nil || !old.sameContent(read) {
		s.signal()
	}
}

func (s *services) deleteSlice(name types.NamespacedName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old := s.slices[name]; old != nil {
		delete(s.slices, name)
		for _, p := range old.ports {
			s.released[p.port] = time.Now()
		}
	}
	s.signal()
}

// run publishes the ports of the functions, and writes the EndpointSlices while this instance is the
// leader.
func (s *services) run(ctx context.Context, api discoveryclient.EndpointSlicesGetter) {
	retries := sliceRetries{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.changed:
		}
		writes := slices.DeleteFunc(s.update(), retries.delays)
		if len(writes) > sliceBatch {
			writes = writes[:sliceBatch]
			s.signal()
		}
		retries.note(writes, s.write(ctx, api, writes), s.signal)
		if wait.For(ctx, serviceInterval) != nil {
			return
		}
	}
}

// sliceWrite is an EndpointSlice to create, update or delete.
type sliceWrite struct {
	slice  *endpointSlice
	remove bool
	// check: nothing is written, but the endpoints of the Service are checked for this handover.
	check *handover
	// urgent: the function has no ready pod, so its callers need the endpoints now.
	urgent bool
	// prompt: it belongs to a switch of weir/ready-at-zero.
	prompt bool
}

// update publishes the ports of all functions, and returns the EndpointSlices that the leader has to
// write, the urgent ones first.
func (s *services) update() (writes []sliceWrite) {
	u := serviceUpdate{
		services: s, leader: s.isLeader(), addresses: s.peers.ServingAddresses(), wanted: map[types.NamespacedName]bool{},
		nextHandovers: map[types.NamespacedName]*handover{},
	}
	scopes, namespaces := s.view.serviceNamespaces(s.byDefault)
	results := map[function.Ref]serviceResult{}
	s.mu.Lock()
	u.ports, u.used = s.knownPorts()
	s.readySlices = map[function.Ref]readySlices{}
	ingressGaps := s.ingressGaps()
	for _, ns := range namespaces {
		for _, fn := range ns.workloads {
			if fn.atZero.enabled && (fn.setting == "" || fn.setting == function.NoService) {
				ref := function.Ref{Name: fn.name, Namespace: ns.name}
				results[ref], s.readySlices[ref] = serviceResult{unused: true}, readySlices{}
			}
		}
		for fn, chosen := range chooseServices(s.services[ns.name], ns.workloads) {
			awaited := fn.recent && len(chosen.services) == 0 && chosen.problem == ""
			if awaited {
				time.AfterFunc(recentTime, s.signal)
			}
			result := serviceResult{problem: chosen.problem, gap: chosen.gap, wanted: true}
			ref := function.Ref{Name: fn.name, Namespace: ns.name}
			if fn.atZero.enabled {
				s.readySlices[ref] = u.readySlicesOf(fn, chosen.services)
				result.unused = !s.readySlices[ref].used && !awaited
			}
			for _, svc := range chosen.services {
				result.ports = append(result.ports, u.add(fn, svc)...)
				result.gap = cmp.Or(result.gap, ingressGaps[svc.name])
			}
			slices.SortFunc(result.ports, func(a, b function.ServicePort) int { return cmp.Compare(a.Listen, b.Listen) })
			results[ref] = result
		}
	}
	for name, old := range s.slices {
		if u.leader && !u.wanted[name] && s.view.isServed(name.Namespace) {
			u.writes = append(u.writes, sliceWrite{slice: old, remove: true})
		}
	}
	s.handovers = u.nextHandovers
	if s.timer != nil {
		s.timer.Stop()
	}
	if u.repeat > 0 {
		s.timer = time.AfterFunc(u.repeat, s.signal)
	}
	s.mu.Unlock()
	s.view.setServices(scopes, results)
	slices.SortFunc(u.writes, compareWrites)
	return u.writes
}

// serviceUpdate collects what update finds. It is used with the lock of services.
type serviceUpdate struct {
	*services
	leader    bool
	addresses map[discoveryv1.AddressType][]string // of weir
	ports     map[portKey]int
	used      map[int]portKey

	wanted map[types.NamespacedName]bool // the EndpointSlices that should exist
	writes []sliceWrite
	// nextHandovers are those that go on. repeat is when they need the next update, or 0.
	nextHandovers map[types.NamespacedName]*handover
	repeat        time.Duration
}

// add returns the ports of one Service of a function, and adds its EndpointSlices that differ from the
// present ones. A port without an assignment is left out until the leader has assigned one.
func (u *serviceUpdate) add(fn *serviceFunction, svc *service) (ports []function.ServicePort) {
	var endpointPorts []endpointPort
	for _, p := range svc.ports {
		target := fn.targetPort(p)
		if !fn.accepts(target) {
			continue
		}
		key := portKey{svc.name.Namespace, svc.name.Name, p.Name}
		if u.ports[key] == 0 && u.leader {
			u.ports[key] = u.assign(key, u.used)
		}
		port := u.ports[key]
		if port == 0 {
			continue
		}
		if target == fn.port {
			target = 0
		}
		ports = append(ports, function.ServicePort{Listen: port, Target: target, TCP: p.TCP, Detect: p.Undeclared && fn.observed})
		endpointPorts = append(endpointPorts, endpointPort{p.Name, port})
	}
	if len(ports) == 0 {
		return nil
	}
	for _, family := range svc.families {
		slice := &endpointSlice{
			name:    types.NamespacedName{Namespace: svc.name.Namespace, Name: sliceName(svc.name.Name, family)},
			service: svc.name.Name, owner: svc.uid, family: family, addresses: u.addresses[family], ports: endpointPorts,
		}
		u.wanted[slice.name] = true
		old := u.slices[slice.name]
		if fn.atZero.enabled && u.leader {
			u.chooseListing(fn, slice, old)
		}
		if !u.leader || old == nil && len(slice.addresses) == 0 || old != nil && old.sameContent(slice) {
			continue
		}
		w := sliceWrite{slice: slice, urgent: !fn.ready || fn.atZero.needed}
		if old != nil {
			slice.version, w.prompt = old.version, fn.atZero.enabled && old.listing != slice.listing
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
func (s *services) knownPorts() (ports map[portKey]int, used map[int]portKey) {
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

// assign returns a free port, or 0 if there is none. The caller holds the lock.
func (s *services) assign(key portKey, used map[int]portKey) int {
	const count = lastServicePort - firstServicePort + 1
	for i, start := 0, rand.N(count); i < count; i++ {
		port := firstServicePort + (start+i)%count
		if _, taken := used[port]; taken {
			continue
		}
		if at, found := s.released[port]; found {
			if time.Since(at) < releasedPortTime {
				continue
			}
			delete(s.released, port)
		}
		used[port], s.assigned[key] = key, port
		return port
	}
	s.log.Error("no port left on weir for a Service", "namespace", key.namespace, "service", key.service, "ports", count)
	return 0
}

// write writes EndpointSlices, and returns the error of each write.
func (s *services) write(ctx context.Context, api discoveryclient.EndpointSlicesGetter, writes []sliceWrite) []error {
	errs := make([]error, len(writes))
	var all errgroup.Group
	all.SetLimit(sliceWriters)
	for i, w := range writes {
		all.Go(func() error {
			errs[i] = s.writeOne(ctx, api, w)
			return nil
		})
	}
	_ = all.Wait()
	return errs
}

func (s *services) writeOne(ctx context.Context, api discoveryclient.EndpointSlicesGetter, w sliceWrite) error {
	ctx, cancel := context.WithTimeout(ctx, client.WriteTimeout)
	defer cancel()
	name, slice := w.slice.name, api.EndpointSlices(w.slice.name.Namespace)
	call := client.Call{Verb: "update", Resource: sliceResource, Namespace: name.Namespace}
	var written *discoveryv1.EndpointSlice
	var err error
	switch {
	case w.check != nil:
		s.checkEndpoints(ctx, api, w.slice, w.check)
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
		written, err = slice.Create(ctx, w.slice.object(), metav1.CreateOptions{FieldManager: client.FieldManager})
	default:
		written, err = slice.Update(ctx, w.slice.object(), metav1.UpdateOptions{FieldManager: client.FieldManager})
	}
	s.errors.Observe(call, err)
	switch {
	case err == nil && written != nil:
		s.putSlice(readSlice(written))
	case apierrors.IsNotFound(err): // deleted, and the watch has not reported it yet
		s.deleteSlice(name)
		return nil
	case apierrors.IsAlreadyExists(err):
		s.errors.Fail("slice "+name.Namespace+"/"+name.Name, client.DenialDelay, "EndpointSlice not created: another one has this name; delete it, and weir will create its own", call.Wrap(err))
	}
	return err
}

// AwaitRelease returns when no EndpointSlice has the address of this instance any more, which is about to
// stop. The nodes still need time to notice. If no other instance can take over, it returns at once.
func (p *Provider) AwaitRelease(ctx context.Context) {
	own, replaceable := p.peers.OwnAddresses()
	if p.services == nil || !replaceable {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	for p.services.hasEndpoint(own) {
		if wait.For(ctx, serviceInterval) != nil {
			p.cfg.Log.Warn("weir stops, but Services still have it as an endpoint: the leader has not updated their EndpointSlices", "waited", releaseTimeout)
			return
		}
	}
}

// hasEndpoint reports whether an EndpointSlice has one of the addresses.
func (s *services) hasEndpoint(addresses []string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, slice := range s.slices {
		if slices.ContainsFunc(slice.addresses, func(a string) bool { return slices.Contains(addresses, a) }) {
			return true
		}
	}
	return false
}

// sliceStore receives weir's EndpointSlices in a scope, and calls OnListed after each complete list.
func (s *services) sliceStore(scope string, onListed func()) client.Store[discoveryv1.EndpointSlice] {
	return client.Store[discoveryv1.EndpointSlice]{
		Resource: sliceResource, Scope: scope, Labels: discoveryv1.LabelManagedBy + "=" + managedByWeir, EmptyIfDenied: true,
		Read: func(o *discoveryv1.EndpointSlice) func() {
			parsed := readSlice(o)
			return func() { s.putSlice(parsed) }
		},
		Remove: s.deleteSlice,
		Stored: client.LockedKeys(&s.mu, s.slices),
		OnListed: func() {
			onListed()
			s.signal()
		},
	}
}

// DeleteSlices deletes the EndpointSlices of weir in the configured namespaces, after weir was
// uninstalled.
func (p *Provider) DeleteSlices(ctx context.Context) error {
	a, err := client.New(p.clientConfig())
	if err != nil {
		return err
	}
	defer a.Close()
	var errs []error
	err = p.inEachScope(func(ns string) error {
		selector := metav1.ListOptions{LabelSelector: discoveryv1.LabelManagedBy + "=" + managedByWeir}
		list, err := a.EndpointSlices.EndpointSlices(ns).List(ctx, selector)
		if err != nil {
			return client.Call{Verb: "list", Resource: sliceResource, Namespace: ns}.Wrap(err)
		}
		for _, slice := range list.Items {
			err := a.EndpointSlices.EndpointSlices(slice.Namespace).Delete(ctx, slice.Name, metav1.DeleteOptions{})
			if err != nil && !apierrors.IsNotFound(err) {
				errs = append(errs, client.Call{Verb: "delete", Resource: sliceResource, Namespace: slice.Namespace}.Wrap(err))
			}
		}
		return nil
	})
	return errors.Join(append(errs, err)...)
}
