package kube

import (
	"slices"
	"strings"
	"testing"

	openfaas "github.com/openfaas/faas-provider/types"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
)

//test:slow
func TestLostAndRestoredKeysAreReported(t *testing.T) {
	t.Parallel()
	p, l := startDeployer(t)
	eventually(t, "the election", l.election.IsLeader)
	deployInTurn := func(name string, values ...string) {
		for i, keys := range values {
			must(t, l.Deploy(t.Context(), p.request(name, func(d *openfaas.FunctionDeployment) {
				if keys != "" {
					d.Annotations = &map[string]string{function.KeysAnnotation: keys}
				}
			}), i > 0))
			eventually(t, "the function", func() bool { return l.fleet.Get(p.ref(name)) != nil })
		}
	}
	a, b := function.HashKey("a"), function.HashKey("b")
	deployInTurn("rotated", "", "none", a, a+","+b, b)
	deployInTurn("corrected", a, "mistake", a)
	deployInTurn("opened", a, "", "")
	deployInTurn("undone", a)
	_, err := p.admin.AppsV1().Deployments(p.namespace).Patch(t.Context(), "undone", types.MergePatchType, []byte(`{"metadata":{"annotations":null}}`), metav1.PatchOptions{})
	must(t, err)
	deployInTurn("restored", a, "mistake", b, a)

	// Events are written in order, and the last function has one.
	var got []string
	eventually(t, "the Events", func() bool { return len(p.events(t, "KeyRestored")) > 0 })
	for _, e := range append(p.events(t, "KeysRemoved"), p.events(t, "KeyRestored")...) {
		name := e.InvolvedObject.Name
		got = append(got, name+" "+e.Reason)
		public := name == "opened"
		if e.Count != 1 || strings.Contains(e.Message, "public") != public || l.function(t, p.ref(name)).Spec.Access.NeedsKey == public {
			t.Errorf("%s, %d times: %s", name, e.Count, e.Message)
		}
	}
	if want := []string{"opened KeysRemoved", "undone KeysRemoved", "restored KeyRestored"}; !slices.Equal(got, want) {
		t.Errorf("Events %q, expected %q", got, want)
	}
}

func TestWarningSaysHowToMakeAFunctionPublic(t *testing.T) {
	w := new(keyHistory).recordChange(function.Access{NeedsKey: true, Hashes: []string{"a"}}, function.Access{NeedsKey: true})
	if !strings.Contains(w.message, "label") {
		t.Errorf("got %q", w.message)
	}
}

func TestLostAndRestoredOwnerKeysAreReported(t *testing.T) {
	var history keyHistory
	before := function.Access{}
	for i, step := range []struct {
		hashes     []string
		hasMistake bool
		want       string
	}{
		{hashes: []string{"a"}}, {hasMistake: true}, {hashes: []string{"a", "b"}}, {hashes: []string{"b"}},
		{hashes: []string{"a"}, want: "KeyRestored"}, {want: "KeysRemoved"},
	} {
		after := function.Access{OwnerHashes: step.hashes, HasOwnerMistake: step.hasMistake}
		if got := history.recordOwnerChange(before, after); got.reason != step.want {
			t.Errorf("step %d: got %+v, want %q", i, got, step.want)
		}
		before = after
	}
}
