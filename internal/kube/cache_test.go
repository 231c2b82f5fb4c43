package kube

import (
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/providertest"
	"github.com/weir-run/weir/test/support/programtest"
)

// sentEvents records the Events that a cache sends. It accepts them only if
// leader is true.
type sentEvents struct {
	leader bool
	all    []string
}

func (o *sentEvents) send(ref client.ObjectRef, e function.Event) bool {
	if o.leader {
		o.all = append(o.all, fmt.Sprintf("%s %s %s", ref.Kind, ref.Name, e.Reason))
	}
	return o.leader
}

func newTestCache(scopes ...string) (*objectCache, *fleet.Fleet, *sentEvents) {
	owner := &sentEvents{leader: true}
	v, f := newObjectCache(slog.New(slog.DiscardHandler), scopes, owner.send), fleet.New(fleet.Config{Log: slog.New(slog.DiscardHandler)})
	v.setFleet(f)
	return v, f, owner
}

// listAll marks every resource of a scope as listed.
func listAll(v *objectCache, ns string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, kind := range []string{kindDeployments, kindStatefulSets, kindPods, kindHPAs} {
		v.markListed(ns, kind)
	}
}

// A namespace that appears while weir runs is served at once. Another installation may claim it before any Lease is renewed.
func TestNewNamespaceCanBeLostAtOnce(t *testing.T) {
	v, f, _ := newTestCache(client.AllNamespaces)
	serves := true
	v.serves = func(string) bool { return serves }
	listAll(v, client.AllNamespaces)
	v.putWorkload(readDeployment(deployment("new", "f", "d", map[string]string{"app": "d"}, marked)))
	for _, serves = range []bool{false, true} {
		v.refreshServed("new")
		if served := f.Len() == 1; served != serves {
			t.Errorf("the function is served: %t, want %t", served, serves)
		}
	}
}

func synced(f *fleet.Fleet) bool {
	select {
	case <-f.Synced():
		return true
	default:
		return false
	}
}

func deployment(ns, name, uid string, selector map[string]string, annotations map[string]string) *appsv1.Deployment {
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: ns, Name: name, UID: types.UID(uid), Annotations: annotations, ResourceVersion: "1", Generation: 1},
		Spec:       appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{MatchLabels: selector}},
	}
}

func statefulSet(ns, name, uid string, selector map[string]string) *appsv1.StatefulSet {
	return &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: ns, Name: name, UID: types.UID(uid), Annotations: marked, ResourceVersion: "1", Generation: 1},
		Spec:       appsv1.StatefulSetSpec{Selector: &metav1.LabelSelector{MatchLabels: selector}},
	}
}

// livePod returns a pod. Without an owner, it belongs to the Deployment that its label app names.
func livePod(ns, name, uid string, labels map[string]string, owner workloadKey) *corev1.Pod {
	yes := true
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: ns, Name: name, UID: types.UID(uid), Labels: maps.Clone(labels)}}
	p.Labels["pod-template-hash"] = "77"
	if owner == (workloadKey{}) {
		owner = workloadKey{kindReplicaSets, labels["app"] + "-77"}
	}
	p.OwnerReferences = []metav1.OwnerReference{{Kind: owner.kind, Name: owner.name, Controller: &yes}}
	p.Status.PodIP = "198.51.100.1"
	return p
}

var marked = map[string]string{"weir/function": "true"}

func podNames(f *fleet.Fleet, ref function.Ref) []string {
	e := f.Get(ref)
	if e == nil {
		return nil
	}
	names := []string{}
	for _, p := range e.Function().Pods {
		names = append(names, p.Name)
	}
	return names
}

func TestPublishAfterCompleteList(t *testing.T) {
	v, f, _ := newTestCache("a", "b")
	app := map[string]string{"app": "f"}
	refA, refB := function.Ref{Name: "f", Namespace: "a"}, function.Ref{Name: "f", Namespace: "b"}
	for _, ns := range []string{"a", "b"} {
		v.putPod(readPod(livePod(ns, "p", "p", app, workloadKey{})))
		v.putWorkload(readDeployment(deployment(ns, "f", "u", app, marked)))
	}
	if f.Len() != 0 {
		t.Error("published before everything was listed")
	}
	if _, err := v.latestTarget(refA); err == nil || strings.Contains(err.Error(), function.ErrNotFound.Error()) {
		t.Errorf("before it was listed: %v, expected unavailable", err)
	}
	listAll(v, "a")
	if got := podNames(f, refA); !slices.Equal(got, []string{"p"}) || f.Get(refB) != nil || synced(f) {
		t.Errorf("pods in a: %v; b published: %t; synced: %t", got, f.Get(refB) != nil, synced(f))
	}
	listAll(v, "b")
	if got := podNames(f, refB); !slices.Equal(got, []string{"p"}) || !synced(f) {
		t.Errorf("pods in b: %v; synced: %t", got, synced(f))
	}
}

func TestSameName(t *testing.T) {
	v, f, owner := newTestCache("ns")
	listAll(v, "ns")
	ref := function.Ref{Name: "f", Namespace: "ns"}
	v.putWorkload(readStatefulSet(statefulSet("ns", "f", "s", map[string]string{"app": "s"})))
	first := f.Get(ref)
	if first.Function().Kind != kindStatefulSets {
		t.Fatalf("published as a %s", first.Function().Kind)
	}
	owner.leader = false
	for range 3 {
		v.putWorkload(readDeployment(deployment("ns", "f", "d", map[string]string{"app": "d"}, marked)))
	}
	if e := f.Get(ref); e == first || e.Function().Kind != kindDeployments || !first.Deleted() {
		t.Errorf("a %s is served; old entry deleted: %t", e.Function().Kind, first.Deleted())
	}
	if len(owner.all) != 0 {
		t.Errorf("sent without being leader: %v", owner.all)
	}
	owner.leader = true
	v.sendPendingWarnings()
	v.sendPendingWarnings()
	v.putWorkload(readStatefulSet(statefulSet("ns", "f", "s", map[string]string{"app": "s"})))
	if want := []string{"StatefulSet f NameTaken"}; !slices.Equal(owner.all, want) {
		t.Errorf("sent %v, expected %v", owner.all, want)
	}
	v.deleteWorkload(kindDeployments, types.NamespacedName{Namespace: "ns", Name: "f"})
	if e := f.Get(ref); e == nil || e.Function().Kind != kindStatefulSets {
		t.Error("the StatefulSet is not served after the Deployment was deleted")
	}
	v.deleteWorkload(kindStatefulSets, types.NamespacedName{Namespace: "ns", Name: "f"})
	if f.Get(ref) != nil || len(v.namespaces) != 0 {
		t.Errorf("still published: %t; %d namespaces are left", f.Get(ref) != nil, len(v.namespaces))
	}
}

func TestHPA(t *testing.T) {
	v, f, _ := newTestCache(client.AllNamespaces)
	v.putWorkload(readDeployment(deployment("ns", "f", "d", map[string]string{"app": "d"}, marked)))
	v.putHPA(types.NamespacedName{Namespace: "ns", Name: "h"}, workloadKey{kindDeployments, "f"})
	listAll(v, client.AllNamespaces)
	autoscaled := func() bool { return f.Get(function.Ref{Name: "f", Namespace: "ns"}).Function().ExternallyScaled }
	for i, step := range []struct {
		do   func()
		want bool
	}{
		{func() {}, true},
		{func() { v.putHPA(types.NamespacedName{Namespace: "ns", Name: "h2"}, workloadKey{kindDeployments, "f"}) }, true},
		{func() { v.putHPA(types.NamespacedName{Namespace: "ns", Name: "h"}, workloadKey{}) }, true},
		{func() {
			v.putHPA(types.NamespacedName{Namespace: "ns", Name: "h2"}, workloadKey{kindStatefulSets, "f"})
		}, false},
		{func() { v.putHPA(types.NamespacedName{Namespace: "ns", Name: "h2"}, workloadKey{kindDeployments, "f"}) }, true},
		{func() { hpaStore(v, client.AllNamespaces).Retain(nil) }, false},
		{func() { hpaStore(v, client.AllNamespaces).Retain(nil) }, false},
	} {
		if step.do(); autoscaled() != step.want {
			t.Errorf("step %d: autoscaled %t", i, autoscaled())
		}
	}
}

func TestPodsOfOverlappingSelectors(t *testing.T) {
	v, f, _ := newTestCache("ns")
	listAll(v, "ns")
	app := map[string]string{"app": "x"}
	for _, name := range []string{"a", "b"} {
		v.putWorkload(readDeployment(deployment("ns", name, name, app, marked)))
	}
	v.putWorkload(readStatefulSet(statefulSet("ns", "s", "s", app)))
	hashed := map[string]string{"app": "x", "pod-template-hash": "77"}
	for name, owner := range map[string]workloadKey{
		"of-a": {"ReplicaSet", "a-77"}, "of-b": {"ReplicaSet", "b-77"}, "of-s": {kindStatefulSets, "s"},
		"of-t": {kindStatefulSets, "t"}, "of-job": {"Job", "a"}, "of-daemons": {"DaemonSet", "a"},
		"adopted": {"ReplicaSet", "old-77"}, "of-other": {"ReplicaSet", "a-b-77"},
	} {
		v.putPod(readPod(livePod("ns", name, name, hashed, owner)))
	}
	v.putReplicaSetOwner(types.NamespacedName{Namespace: "ns", Name: "old-77"}, workloadKey{kindDeployments, "a"}, true)
	for name, want := range map[string][]string{"a": {"adopted", "of-a"}, "b": {"of-b"}, "s": {"of-s"}} {
		if got := podNames(f, function.Ref{Name: name, Namespace: "ns"}); !slices.Equal(got, want) {
			t.Errorf("pods of %s: %v, expected %v", name, got, want)
		}
	}
	v.deleteWorkload(kindDeployments, types.NamespacedName{Namespace: "ns", Name: "a"})
	if got, want := podNames(f, function.Ref{Name: "b", Namespace: "ns"}), []string{"of-b"}; !slices.Equal(got, want) {
		t.Errorf("pods of b after a was deleted: %v, expected %v", got, want)
	}
}

// TestCacheAgainstModel compares the cache, with its shortcuts, with a
// simple model after each random step.
//
//test:model
//test:slow
func TestCacheAgainstModel(t *testing.T) {
	for seed := range uint64(programtest.Rounds(2, 5, 500)) {
		rng := rand.New(rand.NewPCG(seed, 1))
		v, f, _ := newTestCache(client.AllNamespaces)
		m := &model{deployments: map[types.NamespacedName]*appsv1.Deployment{}, sets: map[types.NamespacedName]*appsv1.StatefulSet{}, pods: map[types.NamespacedName]*corev1.Pod{}}
		listed := 40 + rng.IntN(40)
		for step := range 300 {
			m.step(rng, v)
			if step == listed {
				listAll(v, client.AllNamespaces)
			}
			if step < listed {
				continue
			}
			if diff := m.compare(f); diff != "" {
				t.Fatalf("seed %d, step %d: %s", seed, step, diff)
			}
		}
	}
}

type model struct {
	deployments map[types.NamespacedName]*appsv1.Deployment
	sets        map[types.NamespacedName]*appsv1.StatefulSet
	pods        map[types.NamespacedName]*corev1.Pod
	made        int
}

func (m *model) step(rng *rand.Rand, v *objectCache) {
	ns := []string{"x", "y"}[rng.IntN(2)]
	name := types.NamespacedName{Namespace: ns, Name: string(rune('a' + rng.IntN(5)))}
	label := func() map[string]string {
		set := map[string]string{"app": string(rune('a' + rng.IntN(5))), "release": "r"}
		if rng.IntN(4) == 0 {
			delete(set, "app")
		}
		return set
	}
	m.made++
	uid := fmt.Sprint(m.made)
	switch rng.IntN(8) {
	case 0, 1:
		d := m.deployments[name]
		if d == nil || rng.IntN(3) == 0 { // created, or recreated while the watch missed the deletion
			d = deployment(ns, name.Name, uid, label(), marked)
		} else {
			d = d.DeepCopy()
			d.Generation++
			d.Annotations = []map[string]string{marked, nil, {"weir/function": "true", "weir/port": uid}}[rng.IntN(3)]
		}
		m.deployments[name] = d
		v.putWorkload(readDeployment(d))
	case 2:
		s := statefulSet(ns, name.Name, uid, label())
		m.sets[name] = s
		v.putWorkload(readStatefulSet(s))
	case 3:
		delete(m.deployments, name)
		v.deleteWorkload(kindDeployments, name)
	case 4:
		delete(m.sets, name)
		v.deleteWorkload(kindStatefulSets, name)
	case 5, 6:
		owner := []workloadKey{{}, {"ReplicaSet", name.Name + "-77"}, {kindStatefulSets, name.Name}, {"Job", "j"}}[rng.IntN(4)]
		p := livePod(ns, "p"+fmt.Sprint(rng.IntN(8)), uid, label(), owner)
		m.pods[client.NameOf(p)] = p
		v.putPod(readPod(p))
	case 7:
		gone := types.NamespacedName{Namespace: ns, Name: "p" + fmt.Sprint(rng.IntN(8))}
		delete(m.pods, gone)
		v.deletePod(gone)
	}
	if rng.IntN(20) == 0 { // a new list, in which some pods are missing
		names := map[types.NamespacedName]bool{}
		for name := range m.pods {
			if rng.IntN(4) == 0 {
				delete(m.pods, name)
			} else {
				names[name] = true
			}
		}
		v.mu.Lock()
		missing := len(v.scopes[client.AllNamespaces].unlisted) > 0
		v.mu.Unlock()
		if !missing {
			podStore(v, client.AllNamespaces, &prometheusPods{}).Retain(names)
		} else {
			for _, sp := range v.namespacesOf(client.AllNamespaces) {
				for name := range sp.pods {
					if !names[types.NamespacedName{Namespace: sp.name, Name: name}] {
						v.deletePod(types.NamespacedName{Namespace: sp.name, Name: name})
					}
				}
			}
		}
	}
}

// functions returns the workloads that are served.
func (m *model) functions() map[function.Ref]*workload {
	all := map[function.Ref]*workload{}
	for _, s := range m.sets {
		w := readStatefulSet(s).workload
		all[w.ref] = w
	}
	for _, d := range m.deployments {
		if w := readDeployment(d).workload; w != nil {
			all[w.ref] = w
		}
	}
	return all
}

func (m *model) compare(f *fleet.Fleet) string {
	all := m.functions()
	if f.Len() != len(all) {
		return fmt.Sprintf("%d functions, expected %d", f.Len(), len(all))
	}
	// Pods can also belong to a workload that is not served.
	var candidates []*workload
	for _, d := range m.deployments {
		if w := readDeployment(d).workload; w != nil {
			candidates = append(candidates, w)
		}
	}
	for _, s := range m.sets {
		candidates = append(candidates, readStatefulSet(s).workload)
	}
	pods := map[*workload][]string{}
	for _, p := range m.pods {
		ns, kept := readPod(p)
		var best *workload
		for _, w := range candidates {
			if w.ref.Namespace == ns && w.selector.Matches(kept.labels) && (kept.owner == workloadKey{w.kind, w.ref.Name} || w.kind == kindDeployments && kept.owner == workloadKey{kindReplicaSets, w.ref.Name + "-77"}) {
				best = w
			}
		}
		pods[best] = append(pods[best], p.Name)
	}
	for ref, w := range all {
		e := f.Get(ref)
		if e == nil {
			return fmt.Sprintf("%s is unknown", ref)
		}
		fn := e.Function()
		if fn.Kind != w.kind || fn.Version != specVersionOf(w.uid, w.generation) || fn.Spec.Port != w.config.spec.Port {
			return fmt.Sprintf("%s is a %s of version %s, expected %s %s", ref, fn.Kind, fn.Version, w.kind, specVersionOf(w.uid, w.generation))
		}
		var want []string
		for taker, names := range pods {
			if taker != nil && taker.ref == ref && taker.kind == w.kind {
				want = names
			}
		}
		slices.Sort(want)
		if got := podNames(f, ref); !slices.Equal(got, want) {
			return fmt.Sprintf("%s has pods %v, expected %v", ref, got, want)
		}
	}
	return ""
}

//test:slow
func TestAutoscaledByHPA(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	l, ref := p.start(t).waitSynced(t), p.ref("f")
	hpas := p.admin.AutoscalingV2().HorizontalPodAutoscalers(p.namespace)
	_, err := hpas.Create(t.Context(), &autoscalingv2.HorizontalPodAutoscaler{
		ObjectMeta: metav1.ObjectMeta{Name: "h"},
		Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
			MaxReplicas: 3, ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: "f"},
		},
	}, metav1.CreateOptions{})
	must(t, err)
	eventually(t, "autoscaled", func() bool { return l.function(t, ref).ExternallyScaled })
	must(t, hpas.Delete(t.Context(), "h", metav1.DeleteOptions{}))
	eventually(t, "no longer autoscaled", func() bool { return !l.function(t, ref).ExternallyScaled })
}

// Pods that have ended stay in the API for a long time.
//
//test:slow
func TestEndedPodsIgnored(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings(), Replicas: 1})
	pods := p.admin.CoreV1().Pods(p.namespace)
	add := func(name string) *corev1.Pod {
		_, spec := template("f")
		spec.Labels[manualStatus] = "true"
		pod, err := pods.Create(t.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: spec.Labels, OwnerReferences: nil}, Spec: spec.Spec}, metav1.CreateOptions{})
		must(t, err)
		return pod
	}
	end := func(name string, phase corev1.PodPhase, reason string) {
		eventually(t, name+" bound", func() bool {
			pod, err := pods.Get(t.Context(), name, metav1.GetOptions{})
			must(t, err)
			podtest.SetRunning(pod, "198.51.100.9")
			pod.Status.Phase, pod.Status.Reason = phase, reason
			_, err = pods.UpdateStatus(t.Context(), pod, metav1.UpdateOptions{})
			return err == nil && pod.Spec.NodeName != ""
		})
	}
	selector, _ := template("f")
	unowned := func() (names []string) {
		list, err := pods.List(t.Context(), metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(selector)})
		must(t, err)
		for _, pod := range list.Items {
			names = append(names, pod.Name)
		}
		return names
	}
	add("evicted")
	end("evicted", corev1.PodFailed, "Evicted")
	l, ref := p.start(t).waitSynced(t), p.ref("f")
	eventually(t, "only the running pod", func() bool {
		now := l.function(t, ref).Pods
		return len(now) == 1 && now[0].Name != "evicted" && now[0].Ready
	})
	add("done")
	eventually(t, "another pod", func() bool { return len(podNames(l.fleet, ref)) >= 1 && slices.Contains(unowned(), "done") })
	end("done", corev1.PodSucceeded, "")
	eventually(t, "only the running pod", func() bool {
		now := podNames(l.fleet, ref)
		return len(now) == 1 && !slices.Contains(now, "done") && !slices.Contains(now, "evicted")
	})
}
