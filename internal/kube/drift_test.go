package kube

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/scale/providertest"
)

//test:slow
func TestReplicasSetBack(t *testing.T) {
	t.Parallel()
	p := newTestNamespace(t, kindDeployments)
	l := p.start(t).waitSynced(t)
	eventually(t, "the election", l.election.IsLeader)
	client, force := p.admin.AppsV1().Deployments(p.namespace), true
	patch := func(name, manager string, replicas int, subresource ...string) {
		_, err := client.Patch(t.Context(), name, types.MergePatchType, fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, replicas), metav1.PatchOptions{FieldManager: manager}, subresource...)
		must(t, err)
	}
	apply := func(name, manager string, replicas int, _ ...string) {
		text := fmt.Appendf(nil, `{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":%q},"spec":{"replicas":%d}}`, name, replicas)
		_, err := client.Patch(t.Context(), name, types.ApplyPatchType, text, metav1.PatchOptions{FieldManager: manager, Force: &force})
		must(t, err)
	}
	scale := func(name, manager string, replicas int, _ ...string) { patch(name, manager, replicas, "scale") }
	var want []string
	for _, tc := range []struct {
		name, manager string
		write         func(name, manager string, replicas int, subresource ...string)
		weir          int   // what weir sets before each write
		values        []int // of the writes
		reported      bool
	}{
		{"once", "kubectl-edit", patch, 0, []int{1}, false},
		{"by-hand", "kubectl", scale, 2, []int{1, 1, 3}, false},
		{"hpa", "kube-controller-manager", scale, 2, []int{1, 1, 1}, false},
		{"peer", "weir", scale, 2, []int{1, 1, 1}, false},
		{"script", "kubectl", scale, 2, []int{1, 1, 1}, true},
		{"argo", "argocd-controller", patch, 0, []int{1, 1, 1}, true},
		{"flux", "kustomize-controller", apply, 2, []int{0, 0}, true},
	} {
		p.make(t, providertest.Function{Name: tc.name, Replicas: 1, Settings: settings()})
		eventually(t, "the function", func() bool { return l.fleet.Get(p.ref(tc.name)) != nil })
		for _, replicas := range tc.values {
			must(t, l.Scale(t.Context(), p.ref(tc.name), tc.weir, ""))
			tc.write(tc.name, tc.manager, replicas)
		}
		if tc.reported {
			want = append(want, tc.name+" "+tc.manager)
		}
	}
	// Events are written in order, and the last function has one.
	eventually(t, "the Events", func() bool { return len(p.events(t, "ReplicasSetBack")) >= len(want) })
	for _, e := range p.events(t, "ReplicasSetBack") {
		_, rest, _ := strings.Cut(e.Message, `"`)
		manager, _, _ := strings.Cut(rest, `"`)
		if !slices.Contains(want, e.InvolvedObject.Name+" "+manager) || e.Count != 1 || e.InvolvedObject.Name != "script" && !strings.Contains(e.Message, "in git") {
			t.Errorf("%s, %d times: %s", e.InvolvedObject.Name, e.Count, e.Message)
		}
	}
}
