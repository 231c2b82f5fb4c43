package kube

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
)

func TestOneEventForEachOOMKill(t *testing.T) {
	v, f, owner := newTestCache("ns")
	listAll(v, "ns")
	app, now := map[string]string{"app": "f"}, time.Now().Truncate(time.Second)
	v.putWorkload(readDeployment(deployment("ns", "f", "u", app, marked)))
	ended := func(reason string, code int32, ago time.Duration) corev1.ContainerState {
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Reason: reason, ExitCode: code, FinishedAt: metav1.NewTime(now.Add(-ago))}}
	}
	first, second := ended("OOMKilled", 137, time.Minute), ended("OOMKilled", 137, 0)
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	shown := func() function.OOMKill { return f.Get(function.Ref{Name: "f", Namespace: "ns"}).Function().OOMKill }
	for _, c := range []struct {
		name, pod, container string
		state, last          corev1.ContainerState
		events               int
		shownPod             string
	}{
		{"another cause", "a", "f", running, ended("Error", 137, 0), 0, ""},
		{"a stop after the kill of a worker", "a", "f", ended("OOMKilled", 0, 0), running, 0, ""},
		{"a sidecar", "a", "logs", running, first, 0, ""},
		{"long ago", "a", "f", running, ended("OOMKilled", 137, 2*time.Hour), 0, ""},
		{"killed", "a", "f", first, corev1.ContainerState{}, 1, "a"},
		{"restarted", "a", "f", running, first, 1, "a"},
		{"killed again", "a", "f", second, first, 2, "a"},
		{"an earlier kill in another pod", "b", "f", running, first, 3, "a"},
		{"restarted again", "a", "f", running, second, 3, "a"},
	} {
		p := livePod("ns", c.pod, c.pod, app, workloadKey{})
		p.Spec.Containers = []corev1.Container{{Name: "f"}, {Name: "logs"}}
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: c.container, State: c.state, LastTerminationState: c.last}}
		v.putPod(readPod(p))
		v.sendPendingWarnings()
		events := slices.DeleteFunc(slices.Clone(owner.all), func(e string) bool { return e != "Deployment f OutOfMemory" })
		if kill := shown(); len(events) != c.events || kill.IsRecent(now) != (c.shownPod != "") || c.shownPod != "" && kill.Pod != c.shownPod {
			t.Errorf("%s: sent %v, and shows %+v", c.name, owner.all, kill)
		}
	}
	for _, p := range f.Get(function.Ref{Name: "f", Namespace: "ns"}).Pods() {
		if p.OOMLimit(now) != nil {
			t.Errorf("pod %s gets fewer calls, although it had none", p.Info().Name)
		}
		p.AdoptOOMLimit(now, 1)
		if p.OOMLimit(now) == nil {
			t.Errorf("pod %s gets as many calls as before, although the kill has hit some", p.Info().Name)
		}
	}
	v.deletePod(types.NamespacedName{Namespace: "ns", Name: "a"})
	if kill := shown(); !kill.At.Equal(now) {
		t.Errorf("after its pod has gone, the last kill is %+v", kill)
	}
}
