package services

import (
	"errors"
	"testing"
	"testing/synctest"

	"k8s.io/apimachinery/pkg/types"
)

func TestFailedSliceDelaysOnlyItsNamespace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		write := func(namespace, name string, switches bool) sliceWrite {
			return sliceWrite{slice: &endpointSlice{name: types.NamespacedName{Namespace: namespace, Name: name}}, switchesCondition: switches}
		}
		retries, failed, due := sliceRetries{}, write("a", "f", true), make(chan struct{})
		retries.recordErrors([]sliceWrite{failed}, []error{errors.New("denied")}, func() { close(due) })
		for w, want := range map[sliceWrite]bool{failed: true, write("a", "g", false): true, write("a", "g", true): false, write("b", "f", false): false} {
			if retries.shouldDelay(w) != want {
				t.Errorf("%v, switches %v: delayed is not %v", w.slice.name, w.switchesCondition, want)
			}
		}
		if <-due; retries.shouldDelay(failed) {
			t.Error("delayed after the pause")
		}
	})
}
