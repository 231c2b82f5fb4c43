package kube

import (
	"errors"
	"testing"
	"testing/synctest"

	"k8s.io/apimachinery/pkg/types"
)

func TestFailedSliceDelaysOnlyItsNamespace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		write := func(namespace, name string, prompt bool) sliceWrite {
			return sliceWrite{slice: &endpointSlice{name: types.NamespacedName{Namespace: namespace, Name: name}}, prompt: prompt}
		}
		retries, failed, due := sliceRetries{}, write("a", "f", true), make(chan struct{})
		retries.note([]sliceWrite{failed}, []error{errors.New("denied")}, func() { close(due) })
		for w, want := range map[sliceWrite]bool{failed: true, write("a", "g", false): true, write("a", "g", true): false, write("b", "f", false): false} {
			if retries.delays(w) != want {
				t.Errorf("%v, prompt %v: delayed is not %v", w.slice.name, w.prompt, want)
			}
		}
		if <-due; retries.delays(failed) {
			t.Error("delayed after the pause")
		}
	})
}
