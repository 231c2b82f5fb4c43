package capacity

import "testing"

func TestLargeMachineKeepsNoFifthFree(t *testing.T) {
	for list, want := range map[string]string{
		"model 215000, app 100 waits": "admit app",
		"model 255000, app 100 waits": "preempt model, wait app",
	} {
		if got := describe(machine(256<<10, replicas(list))); got != want {
			t.Errorf("%s: got %q, want %q", list, got, want)
		}
	}
}
