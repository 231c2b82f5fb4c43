package kube

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/providertest"
)

func TestPodOnLostNodePreventsZero(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct{ kind, patch, unready, evicted string }{
		"Recreate":    {deployments, withRecreate, rolloutText, "still terminating"},
		"claim":       {deployments, withClaim, "does not report", "still terminating"},
		"StatefulSet": {statefulSets, "{}", "does not report", "still terminating"},
		"stateless":   {deployments, "{}", "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newTestNamespace(t, row.kind)
			p.make(t, providertest.Function{Name: "f", Settings: settings()})
			p.patch(t, "f", row.patch)
			l, pods := p.start(t).waitSynced(t), p.admin.CoreV1().Pods(p.namespace)
			expect := func(want string, state func(function.Pod) bool) {
				t.Helper()
				eventually(t, "the reason "+want, func() bool {
					fn := l.function(t, p.ref("f"))
					return slices.ContainsFunc(fn.Pods, state) && strings.Contains(fn.KeepReason, want) && (want != "" || fn.KeepReason == "")
				})
			}
			release := p.holdPod(t, l, "f")
			expect("", func(p function.Pod) bool { return p.Ready })
			pod := l.function(t, p.ref("f")).Pods[0].Name
			const lost = `{"status":{"conditions":[{"type":"Ready","status":"False"},{"type":"ContainersReady","status":"True"}]}}`
			_, err := pods.Patch(t.Context(), pod, types.MergePatchType, []byte(lost), metav1.PatchOptions{}, "status")
			must(t, err)
			expect(row.unready, func(p function.Pod) bool { return !p.Ready })
			must(t, pods.Delete(t.Context(), pod, metav1.DeleteOptions{}))
			expect(row.evicted, func(p function.Pod) bool { return p.Stopping })
			release()
			expect("", func(p function.Pod) bool { return p.Ready })
		})
	}
}

func TestRefusedPodsPreventZero(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, deployments)
	p.make(t, providertest.Function{Name: "f", Settings: settings(), Replicas: 1})
	l := p.start(t).waitSynced(t)
	eventually(t, "a complete rollout", func() bool { return l.function(t, p.ref("f")).KeepReason == "" })
	const restricted = `{"metadata":{"labels":{"pod-security.kubernetes.io/enforce":"restricted"}}}`
	_, err := p.admin.CoreV1().Namespaces().Patch(t.Context(), p.namespace, types.MergePatchType, []byte(restricted), metav1.PatchOptions{})
	must(t, err)
	eventually(t, "the policy", func() bool {
		_, pods := template("f")
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "trial"}, Spec: pods.Spec}
		_, err := p.admin.CoreV1().Pods(p.namespace).Create(t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		return err != nil
	})
	p.resize(t, p.ref("f"), 2)
	eventually(t, "the reason", func() bool { return strings.Contains(l.function(t, p.ref("f")).KeepReason, "refuses to create") })
}
