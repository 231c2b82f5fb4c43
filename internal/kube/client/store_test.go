package client

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

func TestListRemovesMissingObjectsOfItsScope(t *testing.T) {
	for scope, want := range map[string]string{
		"a":           "put a/kept, remove a/gone, listed",
		AllNamespaces: "put a/kept, remove a/gone, remove b/other, listed",
	} {
		var calls []string
		kept := types.NamespacedName{Namespace: "a", Name: "kept"}
		s := Store[corev1.Pod]{
			Scope: scope,
			Stored: func() []types.NamespacedName {
				return []types.NamespacedName{kept, {Namespace: "a", Name: "gone"}, {Namespace: "b", Name: "other"}}
			},
			Remove:   func(name types.NamespacedName) { calls = append(calls, "remove "+name.String()) },
			OnListed: func() { calls = append(calls, "listed") },
		}
		must(t, s.Replace([]any{&delta{kept, func() { calls = append(calls, "put "+kept.String()) }}}, ""))
		if got := strings.Join(calls, ", "); got != want {
			t.Errorf("scope %q: %s, want %s", scope, got, want)
		}
	}
}
