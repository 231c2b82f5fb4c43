package kube

import (
	"errors"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/providertest"
)

const (
	withRecreate = `{"spec":{"strategy":{"type":"Recreate","rollingUpdate":null}}}`
	withClaim    = `{"spec":{"template":{"spec":{"volumes":[{"name":"v","persistentVolumeClaim":{"claimName":"c"}}],
		"containers":[{"name":"main","volumeMounts":[{"name":"v","mountPath":"/data"}]}]}}}}`
)

// patch applies a strategic merge patch to a workload, and waits until its controller has seen it.
func (p *testNamespace) patch(t *testing.T, name, patch string) {
	t.Helper()
	var err error
	if p.kind == kindStatefulSets {
		_, err = p.admin.AppsV1().StatefulSets(p.namespace).Patch(t.Context(), name, types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{})
	} else {
		_, err = p.admin.AppsV1().Deployments(p.namespace).Patch(t.Context(), name, types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{})
	}
	must(t, err)
	eventually(t, "the controller to see the patch", func() bool { _, seen := p.get(t, name); return seen })
}

// holdPod gives a function one pod, which does not end before release is called.
func (p *testNamespace) holdPod(t *testing.T, l *testProvider, name string) (release func()) {
	t.Helper()
	p.resize(t, p.ref(name), 1)
	eventually(t, "a pod", func() bool { pods := l.function(t, p.ref(name)).Pods; return len(pods) == 1 && pods[0].Ready })
	pod := l.function(t, p.ref(name)).Pods[0].Name
	set := func(finalizers string) {
		_, err := p.admin.CoreV1().Pods(p.namespace).Patch(t.Context(), pod, types.MergePatchType, []byte(`{"metadata":{"finalizers":`+finalizers+`}}`), metav1.PatchOptions{})
		must(t, err)
	}
	set(`["weir.test/hold"]`)
	return func() { set("null") }
}

//test:slow
func TestNoStartBesideOldPod(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct{ kind, patch string }{
		"Recreate": {kindDeployments, withRecreate}, "claim": {kindDeployments, withClaim}, "StatefulSet": {kindStatefulSets, withClaim},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newTestNamespace(t, row.kind)
			p.make(t, providertest.Function{Name: "f", Settings: settings()})
			p.patch(t, "f", row.patch)
			first, second, ref := p.start(t).waitSynced(t), p.start(t).waitSynced(t), p.ref("f")
			release := p.holdPod(t, first, "f")
			refused := func(what string, err error) {
				t.Helper()
				if !errors.Is(err, function.ErrOldPodsRunning) {
					t.Fatalf("%s: %v, want ErrOldPods", what, err)
				}
			}
			must(t, first.Scale(t.Context(), ref, 0, ""))
			refused("Scale by an instance that may not know of the zero", second.Scale(t.Context(), ref, 1, ""))
			refused("Wake before the watch has reported the zero", first.Wake(t.Context(), ref, 1))
			eventually(t, "the old pod in the status", func() bool {
				meta, seen := p.get(t, "f")
				fn := second.function(t, ref)
				return seen && fn.Version == specVersionOf(meta.UID, meta.Generation) && fn.AwaitedPod != ""
			})
			refused("Scale with a version", second.Scale(t.Context(), ref, 1, second.function(t, ref).Version))

			// An instance whose watch of pods is behind asks the API server.
			blind := p.start(t).waitSynced(t)
			eventually(t, "the refusal with the name of the pod", func() bool {
				podStore(blind.cache, p.namespace, &blind.prometheus).Retain(nil)
				err := blind.Wake(t.Context(), ref, 1)
				refused("Wake without the pod in the view", err)
				return err != function.ErrOldPodsRunning
			})
			release()
			eventually(t, "the start", func() bool { return second.Wake(t.Context(), ref, 1) == nil })
			eventually(t, "a new pod", func() bool { return p.podCount(t, ref) == 1 })
		})
	}
}

// Neither its own old pods delay a stateless function, nor the pods of others one with a single writer.
//
//test:slow
func TestStartWithoutWaiting(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "stateless", Settings: settings()})
	p.make(t, providertest.Function{Name: "db", Settings: settings()})
	p.patch(t, "db", withRecreate)
	selector, pods := template("db")
	_, err := p.admin.AppsV1().Deployments(p.namespace).Create(t.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "same-labels"}, Spec: appsv1.DeploymentSpec{Selector: selector, Template: pods},
	}, metav1.CreateOptions{})
	must(t, err)
	eventually(t, "the other pod", func() bool { return p.podCount(t, p.ref("db")) == 1 })
	l := p.start(t).waitSynced(t)
	must(t, l.Wake(t.Context(), p.ref("db"), 1))

	defer p.holdPod(t, l, "stateless")()
	must(t, l.Scale(t.Context(), p.ref("stateless"), 0, ""))
	must(t, l.Wake(t.Context(), p.ref("stateless"), 1))
}

//test:slow
func TestUninstallWaitsForOldPod(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings()})
	p.patch(t, "f", withRecreate)
	l := p.start(t).waitSynced(t)
	release := p.holdPod(t, l, "f")
	l.stop()
	p.resize(t, p.ref("f"), 0)
	lists := func() int {
		return len(p.audit(t, "serviceaccount:"+p.namespace+":weir", `"verb":"list"`, "labelSelector=app%3Df"))
	}
	done := make(chan error, 1)
	go func() { done <- p.weir(t).StartFunctions(t.Context()) }()
	eventually(t, "two checks for the old pod", func() bool { return lists() >= 2 || len(done) > 0 })
	if len(done) > 0 {
		t.Fatalf("it has not waited: %v", <-done)
	}
	release()
	must(t, <-done)
	eventually(t, "a new pod", func() bool { return p.podCount(t, p.ref("f")) == 1 })
}
