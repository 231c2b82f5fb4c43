package services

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
// overlap by ProxyPropagationDelay in both directions. This is optional, because it needs a leader and two writes per cycle.
//
// Any instance may be asked to remove the last pod. It pins the slices: it lists weir as ready, and
// sets readyPinAnnotation to a new value. The leader leaves them ready for readyPinDuration after it has seen that value. So a
// pin needs no common clock, outlasts a change of leader, and ends by itself if the pod stays.

const (
	// ProxyPropagationDelay is how long proxies get to notice a change. By default, Traefik applies one every 2 s.
	// ingress-nginx does so every 3.3 s, and its workers need another second.
	ProxyPropagationDelay = 5 * time.Second

	readyPinAnnotation = "weir/hold"
	readyPinDuration   = 2 * ProxyPropagationDelay
	// minReadyPinRemaining is the part of a pin that must be left for the write of the replicas.
	minReadyPinRemaining = 2 * time.Second

	// The pause between two checks for a ready endpoint grows from the first value to the second.
	minEndpointCheckInterval, maxEndpointCheckInterval = 250 * time.Millisecond, 10 * time.Second
)

var errNoInstance = errors.New("no instance of weir is ready")

// endpointCondition is how an EndpointSlice lists weir.
type endpointCondition int

const (
	conditionTerminating endpointCondition = iota // but serving; also a slice without endpoints
	conditionReady
	conditionEditedExternally // by somebody else
)

func (l endpointCondition) conditions() discoveryv1.EndpointConditions {
	return discoveryv1.EndpointConditions{Ready: new(l == conditionReady), Serving: new(true), Terminating: new(l != conditionReady)}
}

func readCondition(endpoints []discoveryv1.Endpoint) endpointCondition {
	same := func(a, b *bool) bool { return a != nil && *a == *b }
	for _, l := range []endpointCondition{conditionTerminating, conditionReady} {
		want := l.conditions()
		if !slices.ContainsFunc(endpoints, func(e discoveryv1.Endpoint) bool {
			c := e.Conditions
			return !same(c.Ready, want.Ready) || !same(c.Serving, want.Serving) || !same(c.Terminating, want.Terminating)
		}) {
			return l
		}
	}
	return conditionEditedExternally
}

// setTimestamps sets the times of a slice that replaces old, which may be nil.
func (s *endpointSlice) setTimestamps(old *endpointSlice) {
	now := time.Now()
	s.conditionSince, s.pinnedAt = now, now
	if old == nil {
		return
	}
	if old.condition == s.condition && slices.Equal(old.ports, s.ports) {
		s.conditionSince = old.conditionSince
	}
	if old.pin == s.pin {
		s.pinnedAt = old.pinnedAt
	}
}

// readyPinRemaining returns how long the pin on a slice lasts. It is not positive if there is none.
func (s *endpointSlice) readyPinRemaining() time.Duration {
	if s == nil || s.pin == "" {
		return 0
	}
	return readyPinDuration - time.Since(s.pinnedAt)
}

// ReadyAtZero is the part of a function's state that decides how its slices list weir.
type ReadyAtZero struct {
	Enabled bool
	// Needed: the function has no ready pod, or is about to lose them all.
	Needed bool
}

// handoverToPods is the leader's record of a slice that lists weir as ready until the pods have taken over.
type handoverToPods struct {
	// endpointAt is when the Service was found to have a ready pod as an endpoint, or zero.
	endpointAt time.Time
	// nextCheck and pause pace the checks for that.
	nextCheck time.Time
	pause     time.Duration
}

// readyAtZeroSlices are the slices of a function with weir/ready-at-zero that should list weir.
type readyAtZeroSlices struct {
	// used: weir accepts connections to a Service of the function. Then names is only empty if no instance of
	// weir has an address for it.
	used  bool
	names []types.NamespacedName
}

func (u *reconciliation) readyAtZeroSlicesOf(fn *Workload, services []*Service) (r readyAtZeroSlices) {
	for _, svc := range services {
		if !slices.ContainsFunc(svc.Ports, func(p pods.ServicePort) bool { return fn.isProxiedPort(fn.targetPort(p)) }) {
			continue
		}
		r.used = true
		for _, family := range svc.families {
			if len(u.addresses[family]) > 0 {
				r.names = append(r.names, types.NamespacedName{Namespace: svc.Name.Namespace, Name: sliceName(svc.Name.Name, family)})
			}
		}
	}
	return r
}

// chooseCondition sets how a slice of a function with weir/ready-at-zero lists weir. old may be nil.
func (u *reconciliation) chooseCondition(fn *Workload, slice, old *endpointSlice) {
	h, wasReady := u.handovers[slice.name], old != nil && old.condition == conditionReady
	if fn.AtZero.Needed || h == nil && wasReady {
		h = &handoverToPods{}
	}
	left := old.readyPinRemaining()
	ready := left > 0
	switch {
	case h == nil:
	case fn.AtZero.Needed:
		ready = true
	case h.endpointAt.IsZero():
		ready = true
		if !time.Now().Before(h.nextCheck) {
			h.pause = min(max(2*h.pause, minEndpointCheckInterval), maxEndpointCheckInterval)
			h.nextCheck = time.Now().Add(h.pause)
			u.writes = append(u.writes, sliceWrite{slice: slice, check: h, switchesCondition: true})
		}
		u.requeueIn(time.Until(h.nextCheck))
	default:
		left = max(left, ProxyPropagationDelay-time.Since(h.endpointAt))
		ready = left > 0
	}
	if left > 0 {
		u.requeueIn(left)
	}
	if h != nil && (ready || wasReady) {
		u.nextHandovers[slice.name] = h
	}
	if ready && len(slice.addresses) > 0 {
		slice.condition = conditionReady
		if old != nil {
			slice.pin = old.pin
		}
	}
}

// requeueIn asks for the next update after d at the latest.
func (u *reconciliation) requeueIn(d time.Duration) {
	d = max(d, reconcileInterval)
	if u.requeueAfter == 0 || d < u.requeueAfter {
		u.requeueAfter = d
	}
}

// checkPodEndpointsReady notes in h if the Service of a slice has a ready endpoint other than weir. A ready pod is not
// enough: Kubernetes may list it much later. After an error, weir stays ready until the next check.
func (s *Reconciler) checkPodEndpointsReady(ctx context.Context, api discoveryclient.EndpointSlicesGetter, slice *endpointSlice, h *handoverToPods) {
	list, err := api.EndpointSlices(slice.name.Namespace).List(ctx, metav1.ListOptions{
		LabelSelector: discoveryv1.LabelServiceName + "=" + slice.service + "," + discoveryv1.LabelManagedBy + "!=" + managedByWeir,
	})
	s.cfg.Errors.Observe(client.APIRequest{Verb: "list", Resource: SliceResource, Namespace: slice.name.Namespace}, err)
	if err != nil {
		return
	}
	isReady := func(e discoveryv1.Endpoint) bool { return e.Conditions.Ready == nil || *e.Conditions.Ready }
	for _, other := range list.Items {
		if other.AddressType == slice.family && slices.ContainsFunc(other.Endpoints, isReady) {
			s.mu.Lock()
			h.endpointAt = time.Now()
			s.mu.Unlock()
			s.Trigger()
			return
		}
	}
}

// PrepareScaleToZero lists weir as ready in the slices of a function with weir/ready-at-zero, and returns the time from
// which its last pod may be removed. If that is in the future, the caller must ask again then.
func (s *Reconciler) PrepareScaleToZero(ctx context.Context, api discoveryclient.EndpointSlicesGetter, ref function.Ref) (from time.Time, err error) {
	for retries := client.NewConflictRetries(); ; {
		from, err = s.pinEndpointsReady(ctx, api, ref)
		// After a conflict, the watch reports the new version.
		if !apierrors.IsConflict(err) || !retries.Allow() || wait.Sleep(ctx, reconcileInterval) != nil {
			break
		}
	}
	if err != nil {
		return time.Time{}, fmt.Errorf("weir/ready-at-zero: cannot list weir as a ready endpoint: %w", err)
	}
	return from, nil
}

// pinEndpointsReady pins the slices of a function, and returns when the proxies know all of them.
func (s *Reconciler) pinEndpointsReady(ctx context.Context, api discoveryclient.EndpointSlicesGetter, ref function.Ref) (from time.Time, err error) {
	s.mu.Lock()
	all, found := s.readySlices[ref]
	s.mu.Unlock()
	switch {
	case !s.cfg.Workloads.IsReadyAtZero(ref):
		return from, nil
	case !found: // the setting is newer than the last update
		return time.Now().Add(reconcileInterval), nil
	case all.used && len(all.names) == 0:
		return from, errNoInstance
	}
	for _, name := range all.names {
		slice := s.cachedSlice(name)
		if slice != nil && len(slice.addresses) > 0 && (slice.condition != conditionReady || slice.readyPinRemaining() < minReadyPinRemaining) {
			pinned := *slice
			pinned.condition, pinned.pin = conditionReady, time.Now().UTC().Format(time.RFC3339Nano)
			if err := s.writeOne(ctx, api, sliceWrite{slice: &pinned}); err != nil {
				return from, client.APIRequest{Verb: "update", Resource: SliceResource, Namespace: name.Namespace}.Wrap(err)
			}
			slice = s.cachedSlice(name)
		}
		if slice == nil || slice.condition != conditionReady {
			return from, fmt.Errorf("the EndpointSlice %s is missing or empty; the log of weir's leader says why", name.Name)
		}
		if known := slice.conditionSince.Add(ProxyPropagationDelay); known.After(from) {
			from = known
		}
	}
	return from, nil
}

// cachedSlice returns the last known state of an EndpointSlice, or nil.
func (s *Reconciler) cachedSlice(name types.NamespacedName) *endpointSlice {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slices[name]
}
