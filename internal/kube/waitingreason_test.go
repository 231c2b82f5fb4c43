package kube

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods/podtest"
	"github.com/weir-run/weir/internal/scale/providertest"
)

// Kubernetes alternates between several reasons while a pod does not start. The owner gets one
// Event for each thing that fails, until all pods are ready.
func TestStartNotice(t *testing.T) {
	v, f, owner := newTestCache("ns")
	listAll(v, "ns")
	ref, app := function.Ref{Name: "f", Namespace: "ns"}, map[string]string{"app": "f"}
	d := deployment("ns", "f", "u", app, marked)
	put := func(reason string, scheduled bool) {
		t.Helper()
		p := livePod("ns", "p", "p", app, workloadKey{})
		p.Spec.Containers = []corev1.Container{{Name: "f"}}
		switch {
		case reason == "":
			podtest.SetRunning(p, "198.51.100.1")
		case scheduled:
			p.Spec.NodeName = "node"
			p.Status.ContainerStatuses = []corev1.ContainerStatus{podtest.Waiting("f", reason, "why")}
		default:
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: reason, Message: "why"}}
		}
		v.putPod(readPod(p))
		if got := f.Get(ref).Function().Pods[0]; got.Reason != reason || reason != "" && got.Message != "why" {
			t.Errorf("reason %q, message %q; expected %q", got.Reason, got.Message, reason)
		}
	}
	sent := func(what string, n int) {
		t.Helper()
		if len(owner.all) != n || strings.Count(strings.Join(owner.all, ","), "Deployment f NotStarted") != n {
			t.Errorf("%s: sent %q, expected %d", what, owner.all, n)
		}
	}
	d.Status.Conditions = []appsv1.DeploymentCondition{{Type: appsv1.DeploymentReplicaFailure, Status: corev1.ConditionTrue, Reason: "FailedCreate", Message: "exceeded quota"}}
	v.putWorkload(readDeployment(d))
	if fn := f.Get(ref).Function(); fn.Reason != "FailedCreate" || fn.Message != "exceeded quota" {
		t.Errorf("reason %q, message %q", fn.Reason, fn.Message)
	}
	sent("quota", 1)
	d.Status.Conditions = nil
	v.putWorkload(readDeployment(d))
	put("Unschedulable", false)
	put("Unschedulable", false)
	sent("scheduling", 2)
	put("ContainerCreating", true)
	sent("a normal start", 2)
	for range 3 {
		put("ErrImagePull", true)
		put("ImagePullBackOff", true)
	}
	sent("image", 3)
	put("", true)
	sent("ready", 3)
	put("CrashLoopBackOff", true)
	sent("failed again", 4)
	d.Spec.Replicas = new(int32)
	v.putWorkload(readDeployment(d))
	sent("scaled to zero", 4)
}

// forbidPods makes the API server reject new pods.
func (p *testNamespace) forbidPods(t *testing.T) {
	t.Helper()
	none := corev1.ResourceList{corev1.ResourcePods: resource.MustParse("0")}
	quotas := p.admin.CoreV1().ResourceQuotas(p.namespace)
	quota, err := quotas.Create(t.Context(), &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Name: "none"}, Spec: corev1.ResourceQuotaSpec{Hard: none}}, metav1.CreateOptions{})
	must(t, err)
	quota.Status = corev1.ResourceQuotaStatus{Hard: none, Used: none}
	_, err = quotas.UpdateStatus(t.Context(), quota, metav1.UpdateOptions{})
	must(t, err)
}

//test:slow
func TestPodsForbidden(t *testing.T) {
	for _, kind := range []string{kindDeployments, kindStatefulSets} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			p := newTestNamespace(t, kind)
			p.forbidPods(t)
			p.make(t, providertest.Function{Name: "f", Settings: settings()})
			l := p.start(t).waitSynced(t)
			must(t, l.Wake(t.Context(), p.ref("f"), 1))
			eventually(t, "the reason", func() bool {
				fn := l.function(t, p.ref("f"))
				return fn.Reason == "FailedCreate" && strings.Contains(fn.Message, "quota")
			})
			eventually(t, "an Event", func() bool { return len(p.events(t, "NotStarted")) == 1 })
		})
	}
}

// Kubernetes has no message for a container that has exited.
func TestStartNoticeOfCrash(t *testing.T) {
	for _, c := range []struct {
		info function.Pod
		want string
	}{
		{function.Pod{Reason: "Error", LastExit: "Error, exit code 3"}, "does not start: Error, exit code 3; see kubectl logs"},
		{function.Pod{Reason: "CrashLoopBackOff", Message: "back-off 10s", LastExit: "OOMKilled, exit code 137"},
			"does not start: CrashLoopBackOff: back-off 10s; last exit: OOMKilled, exit code 137; see kubectl logs"},
		{function.Pod{Reason: "ContainerStatusUnknown"}, "does not start: ContainerStatusUnknown"},
	} {
		v, _, _ := newTestCache("ns")
		listAll(v, "ns")
		app := map[string]string{"app": "f"}
		v.putWorkload(readDeployment(deployment("ns", "f", "u", app, marked)))
		namespace, p := readPod(livePod("ns", "p", "p", app, workloadKey{}))
		p.Info.Ready, p.Info.Reason, p.Info.Message, p.Info.LastExit = false, c.info.Reason, c.info.Message, c.info.LastExit
		v.putPod(namespace, p)
		if got := p.workload.startWarning.message; !strings.HasSuffix(got, c.want) {
			t.Errorf("%q, expected %q", got, c.want)
		}
	}
}
