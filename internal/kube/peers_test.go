package kube

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/kube/pods/podtest"
)

func TestPeers(t *testing.T) {
	pod := func(name string, change func(*corev1.Pod)) *corev1.Pod {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{Containers: []corev1.Container{podtest.Container("weir")}}}
		podtest.SetRunning(p, "198.51.100.7")
		change(p)
		return p
	}
	soon, past := metav1.NewTime(time.Now().Add(time.Minute)), metav1.NewTime(time.Now().Add(-2*stopGrace))
	for _, c := range []struct {
		name string
		pod  *corev1.Pod
		want bool
	}{
		{"runs", pod("b", func(*corev1.Pod) {}), true},
		{"this instance", pod("a", func(*corev1.Pod) {}), false},
		{"not ready", pod("b", func(p *corev1.Pod) { p.Status.Conditions[0].Status = corev1.ConditionFalse }), true},
		{"on a silent node", pod("b", podtest.LoseNode), false},
		{"no address", pod("b", func(p *corev1.Pod) { p.Status.PodIP = "" }), false},
		{"pending", pod("b", func(p *corev1.Pod) { p.Status.Phase = corev1.PodPending }), false},
		{"crashed", pod("b", func(p *corev1.Pod) { p.Status.ContainerStatuses[0].State = corev1.ContainerState{} }), false},
		{"stopping", pod("b", func(p *corev1.Pod) { p.DeletionTimestamp = &soon }), true},
		{"should have stopped", pod("b", func(p *corev1.Pod) { p.DeletionTimestamp = &past }), false},
	} {
		all := newPeers(Config{Identity: "a", Peers: "x=y", PeerPort: 8082})
		if all.listed() {
			t.Fatal("listed before the first list")
		}
		put := func(pod *corev1.Pod) { it, up := all.parse(pod); all.put(pod.Name, it, up) }
		put(pod("b", func(*corev1.Pod) {}))
		put(c.pod)
		all.remove("c")
		if c.pod.Name != "b" {
			all.remove("b")
		}
		all.store().Retain(map[types.NamespacedName]bool{{Namespace: "", Name: "a"}: true, {Namespace: "", Name: "b"}: true})
		got := all.addresses()
		if (len(got) == 1 && got[0] == "198.51.100.7:8082") != c.want || !all.listed() {
			t.Errorf("%s: peers %v, expected %t", c.name, got, c.want)
		}
		shares := func(identity string) (rank, instances int) {
			all.cfg.Identity = identity
			return all.share()
		}
		for identity, want := range map[string][2]int{"0": {0, 1}, "a": {0, 1}, "c": {0, 1}} {
			if c.want { // pod b is a peer
				want[1]++
			}
			if identity == "c" && c.want {
				want[0]++
			}
			if identity != "a" && c.pod.Name == "a" { // pod a would be another instance of weir
				continue
			}
			if rank, instances := shares(identity); rank != want[0] || instances != want[1] {
				t.Errorf("%s: %s has rank %d of %d, expected %v", c.name, identity, rank, instances, want)
			}
		}
		all.cfg.Identity = "a"
		all.store().Retain(nil)
		if got := all.addresses(); len(got) != 0 {
			t.Errorf("%s: peers %v after all were deleted", c.name, got)
		}
	}
}

// If no kubelet reaches the API server, the instances must still share their limits.
func TestSilentInstanceKeepsItsPeers(t *testing.T) {
	all := newPeers(Config{Identity: "a"})
	for _, name := range []string{"a", "b"} {
		pod := runningPod(name)
		podtest.LoseNode(pod)
		parsed, ok := all.parse(pod)
		all.put(name, parsed, ok)
	}
	if _, instances := all.share(); instances != 2 {
		t.Errorf("%d instances", instances)
	}
}

func TestPeersInCluster(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, deployments)
	l := p.start(t).waitSynced(t)
	eventually(t, "peers known", l.peers.listed)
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
		peers := l.Peers()
		return len(peers) == 1 && strings.HasSuffix(peers[0], ":8082") && strings.HasPrefix(peers[0], "198.51.")
	})
	p.kind = statefulSets
	p.resize(t, p.ref("weir"), 0)
	eventually(t, "none", func() bool { return len(l.Peers()) == 0 })
}
