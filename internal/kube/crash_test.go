package kube

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/base/function"
)

func TestCrashIsNoFailureToStart(t *testing.T) {
	v, f, owner := newTestCache("ns")
	listAll(v, "ns")
	app, now := map[string]string{"app": "f"}, time.Now()
	v.putWorkload(readDeployment(deployment("ns", "f", "u", app, marked)))
	ended := func(code int32, second time.Duration) corev1.ContainerState {
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Reason: "Error", ExitCode: code, FinishedAt: metav1.NewTime(now.Add(second * time.Second))}}
	}
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	backOff := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}
	for _, c := range []struct {
		name, uid   string
		ready       corev1.ConditionStatus
		state, last corev1.ContainerState
		crashes     int
		exit        string
		notStarted  bool
	}{
		{"serves", "a", "True", running, corev1.ContainerState{}, 0, "", false},
		{"crashes", "a", "False", ended(2, 1), corev1.ContainerState{}, 1, "Error, exit code 2", false},
		{"waits", "a", "False", backOff, ended(2, 1), 1, "Error, exit code 2", false},
		{"is stopped by its liveness probe", "a", "True", running, ended(143, 2), 1, "Error, exit code 2", false},
		{"is killed", "a", "True", running, ended(137, 3), 2, "Error, exit code 137: SIGKILL, possibly an OOM kill", false},
		{"is replaced", "b", "False", running, corev1.ContainerState{}, 0, "", false},
		{"never serves", "b", "False", backOff, ended(1, 4), 0, "", true},
	} {
		p := livePod("ns", "p", c.uid, app, workloadKey{})
		p.Spec.Containers = []corev1.Container{{Name: "f"}}
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: c.ready}}
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "f", State: c.state, LastTerminationState: c.last}}
		v.putPod(readPod(p))
		v.sendPendingWarnings()
		got := f.Get(function.Ref{Name: "f", Namespace: "ns"}).Function().Pods[0].Crashes
		if got.Count != c.crashes || got.Exit != c.exit || slices.Contains(owner.all, "Deployment f NotStarted") != c.notStarted {
			t.Errorf("it %s: %+v; Events: %v", c.name, got, owner.all)
		}
	}
}
