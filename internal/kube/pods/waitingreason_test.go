package pods

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

func TestPodCause(t *testing.T) {
	end := &corev1.ContainerStateTerminated{Reason: "OOMKilled", ExitCode: 137}
	for _, c := range []struct {
		name     string
		status   corev1.PodStatus
		want     WaitingReason
		lastExit string
	}{
		{"not scheduled yet", corev1.PodStatus{}, WaitingReason{}, ""},
		{"unschedulable", corev1.PodStatus{Conditions: []corev1.PodCondition{
			{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: "Unschedulable", Message: "0/1 nodes"}}}, WaitingReason{"Unschedulable", "0/1 nodes"}, ""},
		{"starting", corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{podtest.Waiting("f", "ContainerCreating", "")}}, WaitingReason{"ContainerCreating", ""}, ""},
		{"no image", corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{podtest.Waiting("f", "ErrImagePull", "not found")}}, WaitingReason{"ErrImagePull", "not found"}, ""},
		{"another container has no image", corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{podtest.Waiting("sidecar", "ErrImagePull", ""), {Name: "f"}}}, WaitingReason{}, ""},
		{"an init container has no image", corev1.PodStatus{
			InitContainerStatuses: []corev1.ContainerStatus{{Name: "done"}, podtest.Waiting("init", "ErrImagePull", "not found"), podtest.Waiting("later", "PodInitializing", "")},
			ContainerStatuses:     []corev1.ContainerStatus{podtest.Waiting("f", "PodInitializing", "")},
		}, WaitingReason{"ErrImagePull", "init container init: not found"}, ""},
		{"has just ended", corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: "f", State: corev1.ContainerState{Terminated: end}}}}, WaitingReason{"OOMKilled", ""}, "OOMKilled, exit code 137"},
		{"restarted", corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: "f", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
			LastTerminationState: corev1.ContainerState{Terminated: end}}}}, WaitingReason{}, "OOMKilled, exit code 137"},
	} {
		if got, lastExit := waitingReasonOf(&c.status, "f"); got != c.want || lastExit != c.lastExit {
			t.Errorf("%s: %+v, last exit %q; expected %+v, %q", c.name, got, lastExit, c.want, c.lastExit)
		}
	}
}
