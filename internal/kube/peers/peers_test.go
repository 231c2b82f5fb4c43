package peers

import (
	"testing"
	"testing/synctest"
	"time"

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
	soon, past := metav1.NewTime(time.Now().Add(time.Minute)), metav1.NewTime(time.Now().Add(-2*deletedPodGrace))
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
		all := New(Config{Identity: "a", Selector: "x=y", Port: 8082})
		if all.HasSynced() {
			t.Fatal("listed before the first list")
		}
		put := func(pod *corev1.Pod) { it, up := all.parse(pod); all.putOrRemove(pod.Name, it, up) }
		put(pod("b", func(*corev1.Pod) {}))
		put(c.pod)
		all.remove("c")
		if c.pod.Name != "b" {
			all.remove("b")
		}
		all.Store().Retain(map[types.NamespacedName]bool{{Namespace: "", Name: "a"}: true, {Namespace: "", Name: "b"}: true})
		got := all.Addresses()
		if (len(got) == 1 && got[0] == "198.51.100.7:8082") != c.want || !all.HasSynced() {
			t.Errorf("%s: peers %v, expected %t", c.name, got, c.want)
		}
		shares := func(identity string) (rank, instances int) {
			all.cfg.Identity = identity
			return all.InstanceRank()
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
		all.Store().Retain(nil)
		if got := all.Addresses(); len(got) != 0 {
			t.Errorf("%s: peers %v after all were deleted", c.name, got)
		}
	}
}

// If no kubelet reaches the API server, the instances must still share their limits.
func TestSilentInstanceKeepsItsPeers(t *testing.T) {
	all := New(Config{Identity: "a"})
	for _, name := range []string{"a", "b"} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{podtest.Container("weir")}}}
		podtest.SetRunning(pod, "198.51.100.7")
		podtest.LoseNode(pod)
		parsed, ok := all.parse(pod)
		all.putOrRemove(name, parsed, ok)
	}
	if _, instances := all.InstanceRank(); instances != 2 {
		t.Errorf("%d instances", instances)
	}
}

func TestSameVersionSince(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := New(Config{Identity: "a", Selector: "x=y"})
		put := func(name, image string) {
			pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "weir", Image: image}}}}
			podtest.SetRunning(pod, "198.51.100.7")
			all.Store().Read(pod)()
		}
		expectAfterAnHour := func(want time.Duration) {
			t.Helper()
			time.Sleep(time.Hour)
			if got := time.Since(all.SameVersionSince()); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
		put("a", "weir:2")
		put("b", "weir:2")
		expectAfterAnHour(time.Hour)
		put("c", "weir:1")
		expectAfterAnHour(0)
		time.Sleep(time.Hour)
		all.remove("c")
		expectAfterAnHour(time.Hour)
	})
}
