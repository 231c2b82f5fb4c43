package kube

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/providertest"
)

func waiting(name, reason, message string) corev1.ContainerStatus {
	return corev1.ContainerStatus{Name: name, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}}
}

func TestPodCause(t *testing.T) {
	end := &corev1.ContainerStateTerminated{Reason: "OOMKilled", ExitCode: 137}
	for _, c := range []struct {
		name     string
		status   corev1.PodStatus
		want     obstacle
		lastExit string
	}{
		{"not scheduled yet", corev1.PodStatus{}, obstacle{}, ""},
		{"unschedulable", corev1.PodStatus{Conditions: []corev1.PodCondition{
			{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: "Unschedulable", Message: "0/1 nodes"}}}, obstacle{"Unschedulable", "0/1 nodes"}, ""},
		{"starting", corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{waiting("f", "ContainerCreating", "")}}, obstacle{"ContainerCreating", ""}, ""},
		{"no image", corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{waiting("f", "ErrImagePull", "not found")}}, obstacle{"ErrImagePull", "not found"}, ""},
		{"another container has no image", corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{waiting("sidecar", "ErrImagePull", ""), {Name: "f"}}}, obstacle{}, ""},
		{"an init container has no image", corev1.PodStatus{
			InitContainerStatuses: []corev1.ContainerStatus{{Name: "done"}, waiting("init", "ErrImagePull", "not found"), waiting("later", "PodInitializing", "")},
			ContainerStatuses:     []corev1.ContainerStatus{waiting("f", "PodInitializing", "")},
		}, obstacle{"ErrImagePull", "init container init: not found"}, ""},
		{"has just ended", corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: "f", State: corev1.ContainerState{Terminated: end}}}}, obstacle{"OOMKilled", ""}, "OOMKilled, exit code 137"},
		{"restarted", corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: "f", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
			LastTerminationState: corev1.ContainerState{Terminated: end}}}}, obstacle{}, "OOMKilled, exit code 137"},
	} {
		if got, lastExit := podObstacle(&c.status, "f"); got != c.want || lastExit != c.lastExit {
			t.Errorf("%s: %+v, last exit %q; expected %+v, %q", c.name, got, lastExit, c.want, c.lastExit)
		}
	}
}

// Kubernetes alternates between several reasons while a pod does not start. The owner gets one
// Event for each thing that fails, until all pods are ready.
func TestStartNotice(t *testing.T) {
	v, f, owner := newTestView("ns")
	listAll(v, "ns")
	ref, app := function.Ref{Name: "f", Namespace: "ns"}, map[string]string{"app": "f"}
	d := deployment("ns", "f", "u", app, marked)
	put := func(reason string, scheduled bool) {
		t.Helper()
		p := livePod("ns", "p", "p", app, workloadKey{})
		p.Spec.Containers = []corev1.Container{{Name: "f"}}
		switch {
		case reason == "":
			setRunning(p, "198.51.100.1")
		case scheduled:
			p.Spec.NodeName = "node"
			p.Status.ContainerStatuses = []corev1.ContainerStatus{waiting("f", reason, "why")}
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

func TestPodsForbidden(t *testing.T) {
	for _, kind := range []string{deployments, statefulSets} {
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
