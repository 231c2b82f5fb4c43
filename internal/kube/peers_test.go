package kube

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

//test:slow
func TestPeersInCluster(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	l := p.start(t).waitSynced(t)
	eventually(t, "peers known", l.peers.HasSynced)
	labels := map[string]string{"app.kubernetes.io/instance": "weir"}
	selector := &metav1.LabelSelector{MatchLabels: labels}
	replicas := int32(2)
	_, err := p.admin.AppsV1().StatefulSets(p.namespace).Create(t.Context(), &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: "weir"},
		Spec: appsv1.StatefulSetSpec{Replicas: &replicas, Selector: selector, Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "weir", Image: "weir"}}},
		}},
	}, metav1.CreateOptions{})
	must(t, err)
	// The name of weir-1 is also the identity of this provider, so the other pod
	// is its only peer.
	eventually(t, "one peer", func() bool {
		all := l.Peers()
		return len(all) == 1 && strings.HasSuffix(all[0], ":8082") && strings.HasPrefix(all[0], "198.51.")
	})
	p.kind = kindStatefulSets
	p.resize(t, p.ref("weir"), 0)
	eventually(t, "none", func() bool { return len(l.Peers()) == 0 })
}

// instancePod returns a ready pod of weir.
func instancePod(name string, ips ...string) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{Containers: []corev1.Container{podtest.Container("weir")}}}
	podtest.SetRunning(pod, ips[0])
	for _, ip := range ips[1:] {
		pod.Status.PodIPs = append(pod.Status.PodIPs, corev1.PodIP{IP: ip})
	}
	return pod
}
