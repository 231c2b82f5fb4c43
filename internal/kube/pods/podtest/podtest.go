// Package podtest builds the pods and states of containers that the tests of kube and its packages share.
package podtest

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/yaml"
)

// SetRunning sets the status of a pod to running and ready.
func SetRunning(pod *corev1.Pod, ip string) {
	pod.Status = corev1.PodStatus{
		Phase: corev1.PodRunning, PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}},
		Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}},
	}
	for _, c := range pod.Spec.Containers {
		pod.Status.ContainerStatuses = append(pod.Status.ContainerStatuses, corev1.ContainerStatus{
			Name: c.Name, Ready: true, Image: c.Image, ContainerID: "test://" + string(pod.UID),
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Now()}},
		})
	}
}

// LoseNode changes a ready pod as the node controller does.
func LoseNode(p *corev1.Pod) {
	p.Spec.NodeName = "node3"
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse}, {Type: corev1.ContainersReady, Status: corev1.ConditionTrue}}
}

// Waiting returns the status of a container that waits.
func Waiting(name, reason, message string) corev1.ContainerStatus {
	return corev1.ContainerStatus{Name: name, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}}
}

// FromYAML returns a pod with these fields, in the flow style of YAML.
func FromYAML(t *testing.T, spec, status string) *corev1.Pod {
	t.Helper()
	var pod corev1.Pod
	if err := yaml.UnmarshalStrict([]byte("{spec: {"+spec+"}, status: {"+status+"}}"), &pod); err != nil {
		t.Fatal(err)
	}
	return &pod
}

// Observer is the container of the observer, for FromYAML.
const Observer = "{name: weir-observer, image: fwatchdog, ports: [{name: weir-observer, containerPort: 9781}], " +
	"readinessProbe: {httpGet: {path: /_/ready, port: weir-observer}, periodSeconds: 2, failureThreshold: 1}}"

// Container returns a container with these ports.
func Container(name string, ports ...corev1.ContainerPort) corev1.Container {
	return corev1.Container{Name: name, Ports: ports}
}
