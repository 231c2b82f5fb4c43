package kube

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	discoveryclient "k8s.io/client-go/kubernetes/typed/discovery/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/pods"
)

// Some proxies ignore terminating endpoints. With weir/ready-at-zero, the EndpointSlices of a function list
// weir as ready while it has no ready pod. A proxy must always know a ready endpoint, so weir and the pods
// overlap by proxyDelay in both directions.
//
// Any instance may be asked to remove the last pod. It puts a hold on the slices: it lists weir as ready, and
// sets holdKey to a new value. The leader leaves them ready for holdTime after it has seen that value. So a
// hold needs no common clock, outlasts a change of leader, and ends by itself if the pod stays.

const (
	// proxyDelay is how long proxies get to notice a change. By default, Traefik applies one every 2 s.
	// ingress-nginx does so every 3.3 s, and its workers need another second.
	proxyDelay = 5 * time.Second

	holdKey  = "weir/hold"
	holdTime = 2 * proxyDelay
	// holdMargin is the part of a hold that must be left for the write of the replicas.
	holdMargin = 2 * time.Second

	// The pause between two checks for a ready endpoint grows from the first value to the second.
	minEndpointPause, maxEndpointPause = 250 * time.Millisecond, 10 * time.Second
)

var errNoInstance = errors.New("no instance of weir is ready")

// listing is how an EndpointSlice lists weir.
type listing int

const (
	asTerminating listing = iota // but serving; also a slice without endpoints
	asReady
	asEdited // by somebody else
)

func (l listing) conditions() discoveryv1.EndpointConditions {
	return discoveryv1.EndpointConditions{Ready: new(l == asReady), Serving: new(true), Terminating: new(l != asReady)}
}

func readListing(endpoints []discoveryv1.Endpoint) listing {
	same := func(a, b *bool) bool { return a != nil && *a == *b }
	for _, l := range []listing{asTerminating, asReady} {
		want := l.conditions()
		if !slices.ContainsFunc(endpoints, func(e discoveryv1.Endpoint) bool {
			c := e.Conditions
			return !same(c.Ready, want.Ready) || !same(c.Serving, want.Serving) || !same(c.Terminating, want.Terminating)
		}) {
			return l
		}
	}
	return asEdited
}

// noteTimes sets the times of a slice that replaces old, which may be nil.
func (s *endpointSlice) noteTimes(old *endpointSlice) {
	now := time.Now()
	s.listedAt, s.heldAt = now, now
	if old == nil {
		return
	}
	if old.listing == s.listing && slices.Equal(old.ports, s.ports) {
		s.listedAt = old.listedAt
	}
	if old.hold == s.hold {
		s.heldAt = old.heldAt
	}
}

// holdLeft returns how long the hold on a slice lasts. It is not positive if there is none.
func (s *endpointSlice) holdLeft() time.Duration {
	if s == nil || s.hold == "" {
		return 0
	}
	return holdTime - time.Since(s.heldAt)
}

// readyAtZero is the part of a function's state that decides how its slices list weir.
type readyAtZero struct {
	enabled bool
	// needed: the function has no ready pod, or is about to lose them all.
	needed bool
}

func (w *workload) readyAtZero() readyAtZero {
	if !w.details.spec.ReadyAtZero {
		return readyAtZero{}
	}
	scaledToZero := w.replicas == 0 || w.pendingWrite != nil && w.pendingWrite.replicas == 0
	return readyAtZero{enabled: true, needed: scaledToZero || !w.hasReadyPod()}
}

func (w *workload) hasReadyPod() bool {
	return slices.ContainsFunc(w.pods, func(p *pod) bool { return p.Info.Ready && !p.Info.Stopping })
}

func (v *view) isReadyAtZero(ref function.Ref) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	w := v.servedWorkload(ref)
	return w != nil && w.details.spec.ReadyAtZero
}

// noteReadyAtZero has the slices compared if that state has changed.
func (v *view) noteReadyAtZero(w *workload) {
	if state := w.readyAtZero(); state != w.notedReadyAtZero && v.servicesChanged != nil {
		w.notedReadyAtZero = state
		v.servicesChanged()
	}
}

// readyAtZeroNotices reports that the setting has no effect.
func (v *view) readyAtZeroNotices(w *workload) []notice {
	const start = "weir/ready-at-zero has no effect: "
	switch {
	case !w.details.spec.ReadyAtZero:
	case v.servicesChanged == nil:
		return []notice{{"ServiceNotUsed", start + "weir is not allowed to write EndpointSlices. Set services.enabled in the values of its chart."}}
	case w.services.unused:
		return []notice{{"ServiceNotUsed", start + "weir uses no Service of the function. Set weir/service to auto or to the name of a usable Service."}}
	}
	return nil
}

// handover is the leader's record of a slice that lists weir as ready until the pods have taken over.
type handover struct {
	// endpointAt is when the Service was found to have a ready pod as an endpoint, or zero.
	endpointAt time.Time
	// nextCheck and pause pace the checks for that.
	nextCheck time.Time
	pause     time.Duration
}

// readySlices are the slices of a function with weir/ready-at-zero that should list weir.
type readySlices struct {
	// used: weir accepts connections to a Service of the function. Then names is only empty if no instance of
	// weir has an address for it.
	used  bool
	names []types.NamespacedName
}

func (u *serviceUpdate) readySlicesOf(fn *serviceFunction, services []*service) (r readySlices) {
	for _, svc := range services {
		if !slices.ContainsFunc(svc.ports, func(p pods.ServicePort) bool { return fn.accepts(fn.targetPort(p)) }) {
			continue
		}
		r.used = true
		for _, family := range svc.families {
			if len(u.addresses[family]) > 0 {
				r.names = append(r.names, types.NamespacedName{Namespace: svc.name.Namespace, Name: sliceName(svc.name.Name, family)})
			}
		}
	}
	return r
}

// chooseListing sets how a slice of a function with weir/ready-at-zero lists weir. old may be nil.
func (u *serviceUpdate) chooseListing(fn *serviceFunction, slice, old *endpointSlice) {
	h, wasReady := u.handovers[slice.name], old != nil && old.listing == asReady
	if fn.atZero.needed || h == nil && wasReady {
		h = &handover{}
	}
	left := old.holdLeft()
	ready := left > 0
	switch {
	case h == nil:
	case fn.atZero.needed:
		ready = true
	case h.endpointAt.IsZero():
		ready = true
		if !time.Now().Before(h.nextCheck) {
			h.pause = min(max(2*h.pause, minEndpointPause), maxEndpointPause)
			h.nextCheck = time.Now().Add(h.pause)
			u.writes = append(u.writes, sliceWrite{slice: slice, check: h, prompt: true})
		}
		u.repeatIn(time.Until(h.nextCheck))
	default:
		left = max(left, proxyDelay-time.Since(h.endpointAt))
		ready = left > 0
	}
	if left > 0 {
		u.repeatIn(left)
	}
	if h != nil && (ready || wasReady) {
		u.nextHandovers[slice.name] = h
	}
	if ready && len(slice.addresses) > 0 {
		slice.listing = asReady
		if old != nil {
			slice.hold = old.hold
		}
	}
}

// repeatIn asks for the next update after d at the latest.
func (u *serviceUpdate) repeatIn(d time.Duration) {
	d = max(d, serviceInterval)
	if u.repeat == 0 || d < u.repeat {
		u.repeat = d
	}
}

// checkEndpoints notes in h if the Service of a slice has a ready endpoint other than weir. A ready pod is not
// enough: Kubernetes may list it much later. After an error, weir stays ready until the next check.
func (s *services) checkEndpoints(ctx context.Context, api discoveryclient.EndpointSlicesGetter, slice *endpointSlice, h *handover) {
	list, err := api.EndpointSlices(slice.name.Namespace).List(ctx, metav1.ListOptions{
		LabelSelector: discoveryv1.LabelServiceName + "=" + slice.service + "," + discoveryv1.LabelManagedBy + "!=" + managedByWeir,
	})
	s.errors.Observe(client.Call{Verb: "list", Resource: sliceResource, Namespace: slice.name.Namespace}, err)
	if err != nil {
		return
	}
	isReady := func(e discoveryv1.Endpoint) bool { return e.Conditions.Ready == nil || *e.Conditions.Ready }
	for _, other := range list.Items {
		if other.AddressType == slice.family && slices.ContainsFunc(other.Endpoints, isReady) {
			s.mu.Lock()
			h.endpointAt = time.Now()
			s.mu.Unlock()
			s.signal()
			return
		}
	}
}

// PrepareZero lists weir as a ready endpoint of the Services of a function with weir/ready-at-zero, and returns
// the time from which its last pod may be removed. If that is in the future, the caller must ask again then.
// If the pod is not removed, the change is undone after some seconds.
func (p *Provider) PrepareZero(ctx context.Context, ref function.Ref) (from time.Time, err error) {
	a := p.api.Load()
	if p.services == nil || a == nil {
		return time.Time{}, nil
	}
	for retries := client.NewConflictRetries(); ; {
		from, err = p.services.hold(ctx, a.EndpointSlices, ref)
		// After a conflict, the watch reports the new version.
		if !apierrors.IsConflict(err) || !retries.Allow() || wait.For(ctx, serviceInterval) != nil {
			break
		}
	}
	if err != nil {
		return time.Time{}, fmt.Errorf("weir/ready-at-zero: cannot list weir as a ready endpoint: %w", err)
	}
	return from, nil
}

// hold puts a hold on the slices of a function, and returns when the proxies know all of them.
func (s *services) hold(ctx context.Context, api discoveryclient.EndpointSlicesGetter, ref function.Ref) (from time.Time, err error) {
	s.mu.Lock()
	all, found := s.readySlices[ref]
	s.mu.Unlock()
	switch {
	case !s.view.isReadyAtZero(ref):
		return from, nil
	case !found: // the setting is newer than the last update
		return time.Now().Add(serviceInterval), nil
	case all.used && len(all.names) == 0:
		return from, errNoInstance
	}
	for _, name := range all.names {
		slice := s.slice(name)
		if slice != nil && len(slice.addresses) > 0 && (slice.listing != asReady || slice.holdLeft() < holdMargin) {
			held := *slice
			held.listing, held.hold = asReady, time.Now().UTC().Format(time.RFC3339Nano)
			if err := s.writeOne(ctx, api, sliceWrite{slice: &held}); err != nil {
				return from, client.Call{Verb: "update", Resource: sliceResource, Namespace: name.Namespace}.Wrap(err)
			}
			slice = s.slice(name)
		}
		if slice == nil || slice.listing != asReady {
			return from, fmt.Errorf("the EndpointSlice %s is missing or empty; the log of weir's leader says why", name.Name)
		}
		if known := slice.listedAt.Add(proxyDelay); known.After(from) {
			from = known
		}
	}
	return from, nil
}

// slice returns the last known state of an EndpointSlice, or nil.
func (s *services) slice(name types.NamespacedName) *endpointSlice {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slices[name]
}

// awaitZero returns when the last pod of a function may be removed.
func (p *Provider) awaitZero(ctx context.Context, ref function.Ref) error {
	for {
		from, err := p.PrepareZero(ctx, ref)
		if err != nil || !from.After(time.Now()) {
			return err
		}
		if err := wait.For(ctx, time.Until(from)); err != nil {
			return err
		}
	}
}
