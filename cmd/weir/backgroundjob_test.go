package main_test

import (
	"net/http"
	"testing"
)

//test:slow
func TestBackgroundJobOfAScriptKeepsItsReplica(t *testing.T) {
	t.Parallel()
	const script = `(until [ -e end ]; do sleep 0.1; done) >/dev/null & echo accepted`
	p := newRun(t, "--mode", "streaming", "--idle", "1s", "sh", "-c", script).launchRun()
	p.get("/function/f").check(t, http.StatusOK, "accepted")
	p.WaitLog("no new request for 1s, but the program is busy. It keeps running because a background job")
	p.Write("end", "")
	p.waitDescription("scaled to zero")
}
