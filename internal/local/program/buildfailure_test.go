package program

import "testing"

func TestCauseOfAFailedBuild(t *testing.T) {
	for output, want := range map[string]string{
		"go run: exit status 1\n# handler/function\nhandler.go:7:2: undefined: x\nexit status 1": "handler.go:7:2: undefined: x",
		"pip install: exit status 1\nCollecting x\nERROR: No matching distribution found for x":  "ERROR: No matching distribution found for x",
		"npm is not installed\nInstall it.": "npm is not installed",
	} {
		if got := BuildFailure(output).Cause; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
