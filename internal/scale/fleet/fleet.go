// Package fleet stores what weir knows about all functions and their pods. A provider
// writes the functions, the Prober writes the status of their pods, and the gateway and
// the autoscaler read both. They can wait for changes of one function or of any function.
//
// weir runs HTTP and TCP probes itself. It waits for the kubelet if a probe has exec, grpc, host or a successThreshold
// above 1. Without fwatchdog, it also waits if the pod has readiness gates, a TCP probe with an initial delay, or no
// probe that weir can run.
package fleet

import (
	"cmp"
	"context"
	"hash/fnv"
	"iter"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/settings"
)

// Config configures a Fleet.
type Config struct {
	Log *slog.Logger
	// Probe determines the status of pods. If it is nil, as in tests and simulations, the
	// Fleet opens no connections, and Pod.SetStatus sets the status.
	Probe *Prober
}

// Fleet is safe for concurrent use.
type Fleet struct {
	cfg Config

	mu      sync.RWMutex
	entries map[function.Ref]*Entry
	owners  ownerCounts

	synced  chan struct{}
	once    sync.Once
	changed broadcast

	dependenciesMu    sync.Mutex // is locked before mu
	dependencies      Dependencies
	dependenciesStale atomic.Bool
}

// New returns an empty Fleet.
func New(cfg Config) *Fleet {
	return &Fleet{cfg: cfg, entries: map[function.Ref]*Entry{}, owners: ownerCounts{}, synced: make(chan struct{})}
}

// Run probes pods until ctx ends. It returns after the last probe.
func (f *Fleet) Run(ctx context.Context) error {
	if f.cfg.Probe == nil {
		<-ctx.Done()
		return nil
	}
	return f.cfg.Probe.run(ctx)
}

// Put adds or replaces a function. fn must not be modified afterwards. A pod whose UID
// and address are unchanged keeps its *Pod and its status.
func (f *Fleet) Put(fn *function.Function) {
	f.mu.Lock()
	e := f.entries[fn.Ref]
	if e == nil {
		e = &Entry{fleet: f}
		e.light.set(settings.Lookup(fn.Info.EnvVars, "light_requests").Value)
		e.fair.set(settings.Lookup(fn.Info.EnvVars, "fair_queue").Value)
		f.entries[fn.Ref] = e
	}
	if !sameDependencies(e.Function(), fn) {
		f.dependenciesStale.Store(true)
	}
	f.owners.add(e.Function(), -1)
	f.owners.add(fn, 1)
	e.put(fn)
	f.mu.Unlock()
	e.broadcast()
}

// Delete removes a function. Its Entry remains valid, without pods and with Deleted.
func (f *Fleet) Delete(ref function.Ref) {
	f.mu.Lock()
	e := f.entries[ref]
	delete(f.entries, ref)
	if e != nil {
		f.dependenciesStale.Store(true)
		f.owners.add(e.Function(), -1)
		e.deleted.Store(true)
		e.removePods()
	}
	f.mu.Unlock()
	if e != nil {
		e.broadcast()
	}
}

// MarkSynced is called by the provider after it has put all existing functions.
func (f *Fleet) MarkSynced() { f.once.Do(func() { close(f.synced) }) }

// Synced is closed by MarkSynced. Before, a function that is missing here may exist.
func (f *Fleet) Synced() <-chan struct{} { return f.synced }

// IsSynced reports whether MarkSynced was called.
func (f *Fleet) IsSynced() bool {
	select {
	case <-f.synced:
		return true
	default:
		return false
	}
}

// Get returns nil if the function is unknown.
func (f *Fleet) Get(ref function.Ref) *Entry {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.entries[ref]
}

// Len returns the number of functions.
func (f *Fleet) Len() int {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return len(f.entries)
}

// All yields the functions that exist at the time of the call, in random order.
func (f *Fleet) All() iter.Seq[*Entry] {
	f.mu.RLock()
	all := make([]*Entry, 0, len(f.entries))
	for _, e := range f.entries {
		all = append(all, e)
	}
	f.mu.RUnlock()
	return func(yield func(*Entry) bool) {
		for _, e := range all {
			if !yield(e) {
				return
			}
		}
	}
}

// Changed returns a channel that is closed at the next change of any function. Call it
// before reading, or a change may be missed.
func (f *Fleet) Changed() <-chan struct{} { return f.changed.next() }

// Entry is one function for as long as it exists.
type Entry struct {
	awaiting atomic.Int32 // callers of RegisterSlotWaiter

	fleet   *Fleet
	fn      atomic.Pointer[function.Function]
	pods    atomic.Pointer[[]*Pod]
	deleted atomic.Bool
	light   lightRequestsState
	fair    fairQueueState
	changed broadcast
}

// Function returns the latest version from the provider. It is read-only.
func (e *Entry) Function() *function.Function { return e.fn.Load() }

// Pods returns the pods of the latest Function. The slice is read-only, and remains the
// same while the pods are the same.
func (e *Entry) Pods() []*Pod {
	if pods := e.pods.Load(); pods != nil {
		return *pods
	}
	return nil
}

// Deleted reports whether the function was deleted.
func (e *Entry) Deleted() bool { return e.deleted.Load() }

// StartedPodCount counts the pods in state PodStarted.
func (e *Entry) StartedPodCount() int {
	n := 0
	for _, p := range e.Pods() {
		if p.State() == PodStarted {
			n++
		}
	}
	return n
}

// NotStartedReason returns the provider's reasons why pods have not started, such as ErrImagePull.
func (e *Entry) NotStartedReason() string {
	var reasons []string
	add := func(reason string) {
		if reason != "" && !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}
	}
	for _, p := range e.Pods() {
		if p.State() == PodStarting {
			add(p.Info().Reason)
		}
	}
	add(e.Function().Reason)
	return strings.Join(reasons, ", ")
}

// Changed returns a channel that is closed at the next change of the function, its pods
// or their status. Call it before reading, or a change may be missed.
func (e *Entry) Changed() <-chan struct{} { return e.changed.next() }

// RegisterSlotWaiter has the function's full pods probed often, until done is called.
func (e *Entry) RegisterSlotWaiter() (done func()) {
	if e.awaiting.Add(1) == 1 {
		for _, p := range e.Pods() {
			p.RecheckIfFull()
		}
	}
	return func() { e.awaiting.Add(-1) }
}

// HasSlotWaiters reports whether a caller of RegisterSlotWaiter still waits.
func (e *Entry) HasSlotWaiters() bool { return e.awaiting.Load() > 0 }

func (e *Entry) broadcast() {
	e.changed.send()
	e.fleet.changed.send()
}

// put is called with Fleet.mu locked.
func (e *Entry) put(fn *function.Function) {
	old := e.Pods()
	before := make(map[podKey]*Pod, len(old))
	for _, p := range old {
		before[keyOf(p.Info())] = p
	}
	pods, added := make([]*Pod, len(fn.Pods)), make([]*Pod, 0, len(fn.Pods))
	for i := range fn.Pods {
		info := &fn.Pods[i]
		key := keyOf(info)
		if p := before[key]; p != nil {
			delete(before, key)
			p.setInfo(info)
			pods[i] = p
		} else {
			pods[i] = newPod(e, info, old)
			added = append(added, pods[i])
		}
	}
	e.fn.Store(fn)
	if !slices.Equal(old, pods) {
		e.pods.Store(&pods)
	}
	for _, p := range before {
		p.remove()
	}
	for _, p := range added {
		p.probeSoon()
	}
}

// removePods is called with Fleet.mu locked.
func (e *Entry) removePods() {
	old := e.Pods()
	e.pods.Store(nil)
	for _, p := range old {
		p.remove()
	}
}

type podKey struct{ uid, addr string }

func keyOf(p *function.Pod) podKey { return podKey{p.UID, p.Addr} }

// broadcast notifies all waiting goroutines at once.
type broadcast struct {
	mu sync.Mutex
	ch chan struct{}
}

// next returns a channel that the next send closes.
func (b *broadcast) next() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch == nil {
		b.ch = make(chan struct{})
	}
	return b.ch
}

func (b *broadcast) send() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch != nil {
		close(b.ch)
		b.ch = nil
	}
}

// PodState is what a pod can be used for.
type PodState uint8

const (
	// PodStarting: the pod has no address yet, does not respond, or its application is not ready.
	PodStarting PodState = iota
	// PodStarted: its handler serves, though it may be full.
	PodStarted
	// PodStopping: the pod is draining or was deleted. It never changes back.
	PodStopping
)

func (s PodState) String() string {
	return [...]string{"starting", "started", "stopping"}[s]
}

// PodKind is the kind of program at a pod's address.
type PodKind uint8

const (
	KindUnknown    PodKind = iota // it has not responded yet
	KindWatchdog                  // fwatchdog, which reports its limits and whether it is ready
	KindNoWatchdog                // any other program
)

func (k PodKind) String() string {
	return [...]string{"unknown", "watchdog", "plain"}[k]
}

// PodStatus is the state that probes and requests have found.
type PodStatus struct {
	State PodState
	Kind  PodKind
	// Assumed: Kind is KindNoWatchdog only because the pod does not respond to probes. It may have
	// a fwatchdog that lacks CPU. Or the pod shows signs of fwatchdog, but gets no HTTP probes because it has an observer.
	Assumed bool
	// HasFreeSlot: the pod would accept the next request, to run it or to queue it.
	HasFreeSlot bool
	// LacksResources: the watchdog of a started pod would reject the next request
	// because of memory, file descriptors, processes or disk. The pod gets no requests until that
	// changes.
	LacksResources bool
	// Lacks is that resource, as the reason of a rejection names it.
	Lacks contract.Resource
	// MaxInflight and MaxQueue are the limits that a watchdog reports; 0 means no limit
	// and no queue. For a pod without fwatchdog they are 0; see Pod.ConcurrencyLimit.
	MaxInflight, MaxQueue int
	// Condition is that of a watchdog's handler.
	Condition HandlerCondition
	// Light is the light_requests that a watchdog reports.
	Light string
	// FairQueue is the fair_queue that a watchdog reports.
	FairQueue string
}

// Pod is one replica, for as long as its process and its address are the same. It is
// safe for concurrent use.
type Pod struct {
	entry  *Entry
	info   atomic.Pointer[function.Pod]
	status atomic.Pointer[PodStatus]
	mu     sync.Mutex          // serializes changes of status
	checks readinessCheckState // guarded by mu
	probe  probeState          // guarded by Prober.mu

	// Calls is the number of asynchronous calls that this instance of weir has in the pod. LateRequests are the running
	// requests that the pod has got while it drained its calls. The dispatcher counts both.
	Calls, LateRequests atomic.Int32
	// These are the running requests of clients that it has got before and after it was retired, without streams. The dispatcher
	// counts them too.
	RequestsBeforeRetired, RequestsAfterRetired atomic.Int32

	oomLimit       atomic.Pointer[OOMLimit] // nil unless it has run out of memory
	lastFailedCall atomic.Pointer[time.Time]
	learnedLimit   atomic.Int64
	likeOfWatchdog atomic.Bool
	served         atomic.Bool
	// unreachable: a request could not connect, and no probe has connected since.
	unreachable atomic.Bool
}

var unknownStatus PodStatus

// newPod takes the function's earlier pods, one of which may be the same before a restart of its container.
func newPod(e *Entry, info *function.Pod, earlier []*Pod) *Pod {
	p := &Pod{entry: e}
	p.info.Store(info)
	p.status.Store(&unknownStatus)
	if !info.OOMKilled.IsZero() {
		p.noticeOOMKill(info, podNamed(earlier, info.Name))
	}
	return p
}

// podNamed returns nil if no pod has the name.
func podNamed(pods []*Pod, name string) *Pod {
	for _, p := range pods {
		if p.Info().Name == name {
			return p
		}
	}
	return nil
}

// Entry returns the function of the pod.
func (p *Pod) Entry() *Entry { return p.entry }

// Info returns what the provider knows of the pod. It is read-only.
func (p *Pod) Info() *function.Pod { return p.info.Load() }

// Status returns the state that probes and requests have found. It is read-only.
func (p *Pod) Status() *PodStatus { return p.status.Load() }

// State returns PodStopping if the provider reports it, and otherwise the state in Status.
func (p *Pod) State() PodState {
	if p.info.Load().Stopping {
		return PodStopping
	}
	return p.status.Load().State
}

// ConcurrencyLimit returns how many requests the pod runs at once, 0 if that is unknown or unlimited.
func (p *Pod) ConcurrencyLimit() int {
	if s := p.Status(); s.Kind == KindWatchdog {
		return s.MaxInflight
	}
	limit, concurrency := cmp.Or(p.LearnedLimit(), p.Info().MaxInflight), p.entry.Function().Spec.Concurrency
	if limit <= 0 || concurrency > 0 && concurrency < limit {
		return concurrency
	}
	return limit
}

// RecordLearnedLimit records the limit that a pod without fwatchdog has named when it rejected a request. It
// replaces the one in Info. An impossible limit is ignored.
func (p *Pod) RecordLearnedLimit(limit int) {
	if limit > 0 && limit <= function.MaxConcurrency {
		p.learnedLimit.Store(int64(limit))
	}
}

// MayHaveLimiter reports whether there is a sign that a pod without fwatchdog has of-watchdog, which rejects requests.
func (p *Pod) MayHaveLimiter() bool {
	return p.likeOfWatchdog.Load() || p.LearnedLimit() > 0 || p.Info().MaxInflight > 0
}

// LearnedLimit returns the limit of RecordLearnedLimit, or 0.
func (p *Pod) LearnedLimit() int { return int(p.learnedLimit.Load()) }

// UnreachableReason returns why a starting pod cannot be connected to or which of its checks fails, or "".
func (p *Pod) UnreachableReason() string {
	pr := p.entry.fleet.cfg.Probe
	if pr == nil || p.State() != PodStarting {
		return ""
	}
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if p.probe.connectError == nil {
		return p.readinessProblem()
	}
	return p.probe.connectError.Error()
}

// SetStatus sets the status. A pod in PodStopping keeps that state.
func (p *Pod) SetStatus(s PodStatus) { p.updateStatus(func(old *PodStatus) { *old = s }) }

// MarkFull is called when the pod has rejected a request because it was full. It gets no
// requests until a probe finds a free slot.
func (p *Pod) MarkFull() { p.updateStatusAndProbe(func(s *PodStatus) { s.HasFreeSlot = false }) }

// Recheck schedules a probe, because the status may be out of date.
func (p *Pod) Recheck() { p.probeSoon() }

// RecheckIfFull schedules the probe of a full pod as early as for waiting requests.
func (p *Pod) RecheckIfFull() {
	if pr := p.entry.fleet.cfg.Probe; pr != nil && (!p.Status().HasFreeSlot || p.Status().Condition == ConditionRestarting) {
		pr.recheckIfFull(p)
	}
}

// MarkUnreachable is called when a connection to the pod failed or broke. The pod is
// PodStarting until a probe succeeds.
func (p *Pod) MarkUnreachable() {
	p.unreachable.Store(true)
	p.updateStatusAndProbe(func(s *PodStatus) { *s = unreachableStatus(*s) })
}

// MarkStopping is called when the pod has rejected a request because it is draining.
func (p *Pod) MarkStopping() {
	p.updateStatusAndProbe(func(s *PodStatus) {
		setStopping(s)
		p.markStartingIfPermanent(s)
	})
}

// markStartingIfPermanent turns a permanent pod that drains into a starting one, so that probes find its next process.
func (p *Pod) markStartingIfPermanent(s *PodStatus) {
	if s.State == PodStopping && p.Info().Permanent {
		s.State = PodStarting
	}
}

func setStopping(s *PodStatus) {
	s.State = PodStopping
	s.HasFreeSlot = false
	s.LacksResources = false
	s.Lacks = ""
}

// updateStatusAndProbe applies what a request has found, and schedules a probe to verify it.
func (p *Pod) updateStatusAndProbe(change func(*PodStatus)) {
	p.updateStatus(change)
	p.probeSoon()
}

// updateStatus modifies the status and broadcasts, if there is a difference.
func (p *Pod) updateStatus(change func(*PodStatus)) {
	p.mu.Lock()
	old := p.status.Load()
	s := *old
	change(&s)
	if old.State == PodStopping {
		s.State = PodStopping
	}
	changed := *old != s
	if changed {
		p.status.Store(&s)
	}
	p.mu.Unlock()
	if s.Light != old.Light || s.Kind != old.Kind || s.State != old.State && p.entry.LightRequests() != nil {
		p.entry.updateLightRequests()
	}
	if s.FairQueue != old.FairQueue || s.Kind != old.Kind || s.State != old.State {
		p.entry.updateFairQueue()
	}
	if changed {
		p.entry.broadcast()
	}
}

func (p *Pod) probeSoon() {
	if pr := p.entry.fleet.cfg.Probe; pr != nil {
		pr.probeSoon(p)
	}
}

// setInfo stores newer information from the provider.
func (p *Pod) setInfo(info *function.Pod) {
	old, checksChanged := p.Info(), false
	p.noticeOOMKill(info, p)
	p.updateStatus(func(s *PodStatus) {
		checksChanged = p.replaceInfo(info)
		// Without a Prober only Fleet.Put changes the status.
		if p.entry.fleet.cfg.Probe != nil && (checksChanged || old.Ready != info.Ready) {
			p.markUnreachableIfNotReady(s)
		}
	})
	if checksChanged || old.Ready != info.Ready || old.Stopping != info.Stopping || old.Asleep && !info.Asleep {
		p.probeSoon()
	}
}

// remove is called when the pod no longer exists.
func (p *Pod) remove() {
	p.updateStatus(setStopping)
	if pr := p.entry.fleet.cfg.Probe; pr != nil {
		pr.remove(p)
	}
}

// InstanceQuota divides a limit among the instances of weir, and returns the part of the one with this rank. key names
// what is limited. The key decides who gets the remainder, so that all get about the same over many keys.
func InstanceQuota(limit, rank, instances int, key string) int {
	if limit%instances != 0 {
		h := fnv.New32a()
		_, _ = h.Write([]byte(key)) // never fails
		if (rank+int(h.Sum32()%uint32(instances)))%instances < limit%instances {
			return limit/instances + 1
		}
	}
	return limit / instances
}

// IsOwnedBy reports whether the instance with this rank does the work for the function that only one instance may do.
func (e *Entry) IsOwnedBy(rank, instances int) bool {
	return instances == 1 || InstanceQuota(1, rank, instances, e.Function().Ref.String()) == 1
}
