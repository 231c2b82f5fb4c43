package kube

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	discoveryclient "k8s.io/client-go/kubernetes/typed/discovery/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/peers"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
	"github.com/weir-run/weir/internal/kube/services"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/providertest"
)

// sliceWorld has two instances of weir and the function f with one ready pod. It replaces the API server, so that
// it can run in a synctest bubble.
type sliceWorld struct {
	discoveryclient.EndpointSliceInterface
	instances [2]*sliceInstance
	leader    atomic.Int32
	// unlisted: Kubernetes does not list the pod as an endpoint. denied: the slice of f cannot be written.
	unlisted, denied atomic.Bool

	mu      sync.Mutex
	start   time.Time
	version int
	slice   *discoveryv1.EndpointSlice // the latest version
	writes  []string                   // such as "5s ready"
}

// sliceInstance has the parts of an instance of weir that write the EndpointSlices of the namespace a.
type sliceInstance struct {
	*services.Reconciler
	cache *objectCache
	fleet *fleet.Fleet
	peers *peers.Set
	store client.Store[discoveryv1.EndpointSlice]
}

func newSliceInstance(isLeader func() bool) *sliceInstance {
	v, f, _ := newTestCache("a")
	all := peers.New(peers.Config{})
	s := services.New(services.Config{Log: v.log, Errors: client.NewErrorLog(v.log), Workloads: v, IsLeader: isLeader, Addresses: all.ServingAddresses})
	v.servicesChanged, all.OnChange = s.Trigger, s.Trigger
	return &sliceInstance{s, v, f, all, s.SliceStore("a", func() {})}
}

// The two ways in which an EndpointSlice lists weir.
var (
	terminatingEndpoint = discoveryv1.EndpointConditions{Ready: new(false), Serving: new(true), Terminating: new(true)}
	readyEndpoint       = discoveryv1.EndpointConditions{Ready: new(true), Serving: new(true), Terminating: new(false)}
)

// conditionName returns "terminating" or "ready" if that applies to all endpoints, and else "".
func conditionName(endpoints []discoveryv1.Endpoint) string {
	allHave := func(want discoveryv1.EndpointConditions) bool {
		return !slices.ContainsFunc(endpoints, func(e discoveryv1.Endpoint) bool { return !reflect.DeepEqual(e.Conditions, want) })
	}
	switch {
	case allHave(terminatingEndpoint):
		return "terminating"
	case allHave(readyEndpoint):
		return "ready"
	}
	return ""
}

var functionF = function.Ref{Name: "f", Namespace: "a"}

func newSliceWorld(t *testing.T) *sliceWorld {
	w := &sliceWorld{}
	for i := range w.instances {
		s := newSliceInstance(func() bool { return int(w.leader.Load()) == i })
		must(t, s.peers.Store().Add(instancePod("weir-1", "192.0.2.1")))
		must(t, s.peers.Store().Add(instancePod("weir-2", "192.0.2.2")))
		listAll(s.cache, "a")
		w.instances[i] = s
	}
	w.addService("f")
	w.setFunction("f", 1)
	w.setPod(true)
	for _, s := range w.instances {
		go s.Run(t.Context(), w)
	}
	time.Sleep(time.Minute)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.start, w.writes = time.Now(), nil
	return w
}

func (w *sliceWorld) addService(name string) {
	for _, s := range w.instances {
		s.PutService(services.Read(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: name}, Spec: corev1.ServiceSpec{
			Selector: map[string]string{"app": name}, Ports: []corev1.ServicePort{{Port: 8080}}, IPFamilies: []corev1.IPFamily{corev1.IPv4Protocol},
		}}))
	}
}

func (w *sliceWorld) setFunction(name string, replicas int32, pairs ...string) {
	annotations := settings(append([]string{"weir/service", "auto", "weir/ready-at-zero", "true"}, pairs...)...)
	d := deployment("a", name, name, map[string]string{"app": name}, annotations)
	d.Spec.Replicas, d.Spec.Template.Labels = &replicas, d.Spec.Selector.MatchLabels
	for _, s := range w.instances {
		s.cache.putWorkload(readDeployment(d))
	}
}

func (w *sliceWorld) setPod(ready bool) {
	p := livePod("a", "f-1", "p", map[string]string{"app": "f"}, workloadKey{})
	if ready {
		podtest.SetRunning(p, p.Status.PodIP)
	}
	for _, s := range w.instances {
		s.cache.putPod(readPod(p))
	}
}

// edit changes the slice as somebody else would.
func (w *sliceWorld) edit(change func(*discoveryv1.EndpointSlice)) {
	w.mu.Lock()
	slice := w.slice.DeepCopy()
	w.mu.Unlock()
	change(slice)
	w.store(slice)
}

func (w *sliceWorld) store(slice *discoveryv1.EndpointSlice) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.version++
	slice.ResourceVersion = strconv.Itoa(w.version)
	w.slice = slice
	for _, s := range w.instances {
		s.store.Read(slice)()
	}
}

func (w *sliceWorld) EndpointSlices(string) discoveryclient.EndpointSliceInterface { return w }

func (w *sliceWorld) Create(ctx context.Context, slice *discoveryv1.EndpointSlice, _ metav1.CreateOptions) (*discoveryv1.EndpointSlice, error) {
	return w.Update(ctx, slice, metav1.UpdateOptions{})
}

func (w *sliceWorld) Update(_ context.Context, slice *discoveryv1.EndpointSlice, _ metav1.UpdateOptions) (*discoveryv1.EndpointSlice, error) {
	if slice.Name != "f-weir-ipv4" || w.denied.Load() {
		return nil, errors.New("denied")
	}
	w.store(slice)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.writes = append(w.writes, fmt.Sprint(time.Since(w.start).Truncate(time.Second), " ", conditionName(slice.Endpoints)))
	return slice, nil
}

func (w *sliceWorld) Delete(context.Context, string, metav1.DeleteOptions) error { return nil }

func (w *sliceWorld) List(context.Context, metav1.ListOptions) (*discoveryv1.EndpointSliceList, error) {
	return &discoveryv1.EndpointSliceList{Items: []discoveryv1.EndpointSlice{{
		AddressType: discoveryv1.AddressTypeIPv4,
		Endpoints:   []discoveryv1.Endpoint{{Conditions: discoveryv1.EndpointConditions{Ready: new(!w.unlisted.Load())}}},
	}}}, nil
}

func TestReadyAtZeroWrites(t *testing.T) {
	type step func(*testing.T, *sliceWorld)
	pod := func(ready bool) step { return func(_ *testing.T, w *sliceWorld) { w.setPod(ready) } }
	scale := func(n int32, pairs ...string) step {
		return func(_ *testing.T, w *sliceWorld) { w.setFunction("f", n, pairs...) }
	}
	off := func(n int32) step { return scale(n, "weir/ready-at-zero", "false") }
	// The instance that does not lead holds the slice, and may remove the pod at a second.
	hold := func(second time.Duration) step {
		return func(t *testing.T, w *sliceWorld) {
			from, err := w.instances[1].PrepareScaleToZero(t.Context(), w, functionF)
			if got := from.Sub(w.start).Truncate(time.Second); err != nil || got != second*time.Second {
				t.Errorf("the pod may be removed at %v, want %d s: %v", got, second, err)
			}
		}
	}
	elect := func(_ *testing.T, w *sliceWorld) { w.leader.Store(1); w.instances[1].Trigger() }
	listed := func(yes bool) step { return func(_ *testing.T, w *sliceWorld) { w.unlisted.Store(!yes) } }
	edit := func(c discoveryv1.EndpointConditions) step {
		return func(_ *testing.T, w *sliceWorld) {
			w.edit(func(s *discoveryv1.EndpointSlice) { s.Endpoints[1].Conditions = c })
		}
	}
	stopWeir := func(_ *testing.T, w *sliceWorld) {
		w.instances[0].peers.Store().Remove(types.NamespacedName{Name: "weir-2"})
	}
	broken := func(_ *testing.T, w *sliceWorld) { w.addService("g"); w.setFunction("g", 0) }
	type at = map[int]step // by second
	for name, c := range map[string]struct {
		steps at
		want  string
	}{
		"a pod runs":                {at{}, ""},
		"a crash":                   {at{0: pod(false), 20: pod(true)}, "0s ready, 25s terminating"},
		"a pod that flaps":          {at{0: pod(false), 1: pod(true), 4: pod(false), 5: pod(true)}, "0s ready, 10s terminating"},
		"zero before the pod stops": {at{0: scale(0)}, "0s ready"},
		"a late endpoint":           {at{0: listed(false), 1: pod(false), 2: pod(true), 20: listed(true)}, "1s ready, 32s terminating"},
		"to zero and back":          {at{0: hold(5), 5: hold(5), 6: scale(0), 7: pod(false), 30: scale(1), 32: pod(true)}, "0s ready, 37s terminating"},
		"the pod stays":             {at{0: hold(5), 1: hold(5)}, "0s ready, 10s terminating"},
		"a hold is renewed":         {at{0: hold(5), 9: hold(5)}, "0s ready, 9s ready, 19s terminating"},
		"a hold after a start":      {at{0: pod(false), 10: pod(true), 14: hold(5)}, "0s ready, 14s ready, 24s terminating"},
		"a new leader, to zero":     {at{0: hold(5), 2: elect}, "0s ready, 10s terminating"},
		"a new leader, from zero":   {at{0: pod(false), 10: pod(true), 13: elect}, "0s ready, 18s terminating"},
		"an instance stops":         {at{0: scale(0), 10: stopWeir}, "0s ready, 10s ready"},
		"the setting at zero":       {at{0: off(0), 1: pod(false), 10: scale(0), 20: off(0)}, "10s ready, 20s terminating"},
		"without the setting":       {at{0: off(1), 1: pod(false), 2: off(0), 10: off(1), 11: pod(true)}, ""},
		"an edit at zero":           {at{0: scale(0), 10: edit(terminatingEndpoint)}, "0s ready, 10s ready"},
		"an edit during a hold":     {at{0: hold(5), 3: edit(terminatingEndpoint), 5: hold(8)}, "0s ready, 3s ready, 10s terminating"},
		"an edit after a start":     {at{0: pod(false), 10: pod(true), 12: edit(terminatingEndpoint)}, "0s ready, 12s ready, 15s terminating"},
		"an edit while a pod runs":  {at{0: edit(discoveryv1.EndpointConditions{})}, "0s terminating"},
		"an edit, without it":       {at{0: off(1), 1: edit(readyEndpoint)}, "1s terminating"},
		"another slice fails":       {at{0: broken, 20: pod(false), 22: pod(true), 30: pod(false)}, "20s ready, 27s terminating, 30s ready"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSliceWorld(t)
				for _, second := range slices.Sorted(maps.Keys(c.steps)) {
					time.Sleep(time.Until(w.start.Add(time.Duration(second) * time.Second)))
					c.steps[second](t, w)
				}
				time.Sleep(time.Minute)
				w.mu.Lock()
				defer w.mu.Unlock()
				if got := strings.Join(w.writes, ", "); got != c.want {
					t.Errorf("writes %q, want %q", got, c.want)
				}
			})
		})
	}
}

func TestHoldFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSliceWorld(t)
		s := w.instances[0]
		expect := func(want string) {
			t.Helper()
			time.Sleep(time.Second)
			if _, err := s.PrepareScaleToZero(t.Context(), w, functionF); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("error %v, want %q", err, want)
			}
		}
		w.denied.Store(true)
		expect("denied")
		s.store.Remove(types.NamespacedName{Namespace: "a", Name: "f-weir-ipv4"})
		expect("f-weir-ipv4 is missing")
		s.peers.Store().Retain(nil)
		expect("no instance of weir is ready")
	})
}

// A function that is idle already may be scaled to zero in the moment in which it gets the setting.
func TestHoldWaitsForTheFirstUpdate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSliceWorld(t)
		w.setFunction("f", 1, "weir/ready-at-zero", "false")
		synctest.Wait() // the next update follows after a pause
		w.setFunction("f", 1)
		if from, err := w.instances[0].PrepareScaleToZero(t.Context(), w, functionF); err != nil || !from.After(time.Now()) {
			t.Errorf("the pod may be removed from %v: %v", from, err)
		}
	})
}

func TestReadyAtZeroWithoutService(t *testing.T) {
	reported := func(v *objectCache) bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		return slices.ContainsFunc(v.servedWorkload(functionF).sentWarnings, func(n warning) bool {
			return strings.HasPrefix(n.message, "weir/ready-at-zero has no effect")
		})
	}
	for setting, want := range map[string]bool{"auto": false, "f": false, "": true, "none": true, "other": true} {
		synctest.Test(t, func(t *testing.T) {
			w := newSliceWorld(t)
			w.setFunction("f", 1, "weir/service", setting)
			time.Sleep(time.Second)
			if got := reported(w.instances[0].cache); got != want {
				t.Errorf("weir/service %q: Event %t, want %t", setting, got, want)
			}
		})
	}
	v, _, _ := newTestCache("a")
	listAll(v, "a")
	v.putWorkload(readDeployment(deployment("a", "f", "u", map[string]string{"app": "f"}, settings("weir/ready-at-zero", "true"))))
	if !reported(v) {
		t.Error("no Event without services.enabled")
	}
}

// TestReadyAtZeroInCluster checks the order of the writes in both directions. The test replaces the EndpointSlice controller.
//
//test:slow
func TestReadyAtZeroInCluster(t *testing.T) {
	t.Parallel()
	p, leader := startWithServices(t)
	eventually(t, "a leader", leader.IsLeader)
	other := p.startInstance(t)
	ctx, api := t.Context(), p.admin.DiscoveryV1().EndpointSlices(p.namespace)
	for name, replicas := range map[string]int{"down": 1, "up": 0} {
		p.make(t, providertest.Function{Name: name, Replicas: replicas, Settings: settings("weir/service", "auto")})
		eventually(t, "the pods", func() bool {
			pods := leader.function(t, p.ref(name)).Pods
			return len(pods) == replicas && (replicas == 0 || pods[0].Ready)
		})
		p.replaceSettings(t, p.ref(name), settings("weir/service", "auto", "weir/ready-at-zero", "true"))
		eventually(t, "the setting", func() bool { return other.function(t, p.ref(name)).Spec.ReadyAtZero })
		p.createService(t, name, name, corev1.ServicePort{Port: 8080})
	}
	waitFor := func(name, want string) (slice *discoveryv1.EndpointSlice) {
		t.Helper()
		eventually(t, fmt.Sprint("listing ", want, " of ", name), func() bool {
			var err error
			slice, err = api.Get(ctx, name+"-weir-ipv4", metav1.GetOptions{})
			return err == nil && len(slice.Endpoints) == 2 && conditionName(slice.Endpoints) == want
		})
		return slice
	}
	waitFor("down", "terminating")
	eventually(t, "the ports", func() bool { return len(other.function(t, p.ref("down")).ServicePorts) == 1 })
	if c := waitFor("up", "ready").Endpoints[0].Conditions; !*c.Ready || !*c.Serving || *c.Terminating {
		t.Errorf("conditions at zero: %+v", c)
	}
	_, err := api.Patch(ctx, "up-weir-ipv4", types.JSONPatchType, []byte(`[{"op":"replace","path":"/endpoints/0/conditions/ready","value":false}]`), metav1.PatchOptions{})
	must(t, err)
	waitFor("up", "ready")

	start := time.Now()
	var scaling sync.WaitGroup
	defer scaling.Wait()
	scaling.Go(func() {
		if err := other.Scale(ctx, p.ref("down"), 0, ""); err != nil || time.Since(start) < services.ProxyPropagationDelay {
			t.Errorf("scaled to zero after %v: %v", time.Since(start), err)
		}
	})
	must(t, other.Wake(ctx, p.ref("up"), 1))
	eventually(t, "a check for endpoints", func() bool {
		return len(p.audit(t, `"verb":"list"`, "/namespaces/"+p.namespace+"/endpointslices", "service-name%3Dup")) > 0
	})
	listed := time.Now()
	_, err = api.Create(ctx, &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: "up-pods", Labels: map[string]string{discoveryv1.LabelServiceName: "up"}},
		AddressType: discoveryv1.AddressTypeIPv4, Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"198.51.100.1"}}},
	}, metav1.CreateOptions{})
	must(t, err)
	if waitFor("up", "terminating"); time.Since(listed) < services.ProxyPropagationDelay {
		t.Errorf("weir was ready for only %v beside the pod", time.Since(listed))
	}
	scaling.Wait()
	if writes := p.audit(t, `"verb":"update"`, "system:serviceaccount:"+p.namespace+":", `"name":"down`, `"code":200`); len(writes) < 2 ||
		!strings.Contains(writes[len(writes)-2], "endpointslices/down-weir") || !strings.Contains(writes[len(writes)-1], "deployments/down/scale") {
		t.Errorf("want a write of the EndpointSlice, and then one of the replicas:\n%s", strings.Join(writes, "\n"))
	}
	waitFor("down", "ready")
}

// TestReadyAtZeroWithoutPermission: the last pod stays if the EndpointSlice cannot be written.
//
//test:slow
func TestReadyAtZeroWithoutPermission(t *testing.T) {
	t.Parallel()
	p, l := startWithServices(t)
	p.make(t, providertest.Function{Name: "f", Replicas: 1, Settings: settings("weir/service", "auto")})
	p.createService(t, "f", "f", corev1.ServicePort{Port: 8080})
	eventually(t, "an EndpointSlice and a pod", func() bool {
		all, pods := p.slices(t), l.function(t, p.ref("f")).Pods
		return len(all) == 1 && len(all[0].Endpoints) == 2 && len(pods) == 1 && pods[0].Ready
	})
	p.replaceSettings(t, p.ref("f"), settings("weir/service", "auto", "weir/ready-at-zero", "true"))
	roles := p.admin.RbacV1().Roles(p.namespace)
	role, err := roles.Get(t.Context(), "weir", metav1.GetOptions{})
	must(t, err)
	role.Rules = slices.DeleteFunc(role.Rules, func(r rbacv1.PolicyRule) bool { return slices.Contains(r.Resources, "endpointslices") })
	_, err = roles.Update(t.Context(), role, metav1.UpdateOptions{})
	must(t, err)
	eventually(t, "a denial", func() bool {
		_, err := l.PrepareScaleToZero(t.Context(), p.ref("f"))
		return errors.Is(err, function.ErrForbidden)
	})
	if err := l.Scale(t.Context(), p.ref("f"), 0, ""); !errors.Is(err, function.ErrForbidden) || !strings.Contains(err.Error(), "may update endpointslices") {
		t.Errorf("error %v, want one that names the permission", err)
	}
	if n := p.podCount(t, p.ref("f")); n != 1 {
		t.Errorf("%d pods, want 1", n)
	}
}
