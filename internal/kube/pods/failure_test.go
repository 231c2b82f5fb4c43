package pods

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

func exited(code int32, ago time.Duration) corev1.ContainerState {
	return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Reason: "Error", ExitCode: code, FinishedAt: metav1.NewTime(time.Now().Add(-ago))}}
}

func TestPodFailure(t *testing.T) {
	type state = corev1.ContainerState
	restarted := func(now, last state) corev1.ContainerStatus {
		return corev1.ContainerStatus{Name: "f", RestartCount: 1, State: now, LastTerminationState: last}
	}
	backOff := podtest.Waiting("f", "CrashLoopBackOff", "").State
	for _, c := range []struct {
		name   string
		status corev1.ContainerStatus
		want   string
	}{
		{"pulling", podtest.Waiting("f", "ContainerCreating", ""), ""},
		{"no image", podtest.Waiting("f", "ErrImagePull", "registry.example: not found"), "ErrImagePull"},
		{"still no image", podtest.Waiting("f", "ImagePullBackOff", ""), "ImagePullBackOff"},
		{"invalid image", podtest.Waiting("f", "InvalidImageName", ""), "InvalidImageName"},
		{"too many pulls on the node", podtest.Waiting("f", "ErrImagePull", "pull QPS exceeded"), ""},
		{"no Secret", podtest.Waiting("f", "CreateContainerConfigError", `secret "db" not found`), "CreateContainerConfigError"},
		{"runs as root", podtest.Waiting("f", "CreateContainerConfigError", "container has runAsNonRoot and image will run as root"), "CreateContainerConfigError"},
		{"the kubelet's cache is slow", podtest.Waiting("f", "CreateContainerConfigError", "failed to sync secret cache: timed out waiting for the condition"), ""},
		{"one crash", corev1.ContainerStatus{Name: "f", State: exited(1, 0)}, ""},
		{"one crash, with a delay", corev1.ContainerStatus{Name: "f", State: backOff, LastTerminationState: exited(1, 0)}, ""},
		{"one crash, and one long ago", restarted(exited(1, 0), exited(1, time.Hour)), ""},
		{"two crashes", restarted(exited(3, 0), exited(1, time.Second)), "CrashLoopBackOff (Error, exit code 3)"},
		{"waits after two crashes", restarted(backOff, exited(3, 0)), "CrashLoopBackOff (Error, exit code 3)"},
		{"runs again", restarted(state{Running: &corev1.ContainerStateRunning{}}, exited(1, 0)), ""},
	} {
		for where, status := range map[string]corev1.PodStatus{
			"container": {ContainerStatuses: []corev1.ContainerStatus{c.status}},
			"init container": {
				InitContainerStatuses: []corev1.ContainerStatus{restarted(exited(0, 0), exited(1, time.Second)), c.status},
				ContainerStatuses:     []corev1.ContainerStatus{podtest.Waiting("f", "PodInitializing", "")},
			},
		} {
			p := Read(&corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "f"}}}, Status: status})
			if p.Info.Failure != c.want {
				t.Errorf("%s: %s: %q, expected %q", where, c.name, p.Info.Failure, c.want)
			}
		}
	}
}

// A pod without fwatchdog gets no requests until all its containers are ready.
func TestSidecarThatKeepsCrashing(t *testing.T) {
	probe, settings := &corev1.Probe{}, []corev1.EnvVar{{Name: "fprocess", Value: "cat"}}
	const crashed = "CrashLoopBackOff (Error, exit code 3)"
	for _, c := range []struct {
		name         string
		app, sidecar corev1.Container
		appReady     bool
		want         string
	}{
		{name: "the application is ready", appReady: true, want: crashed},
		{name: "the application still starts", app: corev1.Container{ReadinessProbe: probe}},
		{name: "the sidecar has a probe", sidecar: corev1.Container{ReadinessProbe: probe}, want: crashed},
		{name: "a handler may still start behind fwatchdog", app: corev1.Container{Env: settings}, appReady: true},
	} {
		c.app.Name, c.sidecar.Name = "f", "logs"
		p := Read(&corev1.Pod{
			Spec: corev1.PodSpec{Containers: []corev1.Container{c.app, c.sidecar}},
			Status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{
				{Name: "f", Ready: c.appReady, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}},
				{Name: "logs", RestartCount: 1, State: exited(3, 0), LastTerminationState: exited(3, time.Second)},
			}},
		})
		if p.Info.Failure != c.want {
			t.Errorf("%s: %q, expected %q", c.name, p.Info.Failure, c.want)
		}
	}
}
