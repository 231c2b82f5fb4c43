package main_test

import (
	"net/http"
	"testing"
)

// A stack file has shutdown_timeout for its rollouts on Kubernetes. On one machine, that must not make requests wait for a call.
//
//test:slow
func TestShutdownTimeoutKeepsTheOnlyReplicaServing(t *testing.T) {
	c := startHeldCall(t, []string{"shutdown_timeout: 10m"}, `weir/max: "1"`)
	old := c.pidOf(c.id)
	c.reload(secondVersion, `weir/max: "1"`)
	c.waitDraining()
	if c.pidOfRequest() != old {
		t.Error("both versions run")
	}
	for range 20 { // several times callPollInterval
		c.get("/function/f?ms=10").check(t, http.StatusOK)
	}
	c.finish(1)
	c.Until("the new version serves", func() bool { return c.pidOfRequest() != old })
}

//test:slow
func TestShutdownTimeoutEndsACallThatBlocksTheNewVersion(t *testing.T) {
	annotations := []string{`weir/max: "1"`, `weir/retry-attempts: "1"`}
	c := startHeldCall(t, []string{"shutdown_timeout: 100ms"}, annotations...)
	c.reload(secondVersion, annotations...)
	c.Until("the call starts again", func() bool { return len(entriesOf(c.requests.read(), c.id, eventStarted)) == 2 })
	c.finish(2)
}

//test:slow
func TestShutdownTimeoutLetsNoStreamHoldAReload(t *testing.T) {
	c := startHeldCall(t, []string{"shutdown_timeout: 10m"}, `weir/max: "1"`)
	old := c.pidOf(c.id)
	c.reload(secondVersion, `weir/max: "1"`)
	c.waitDraining()
	stream, err := http.Get(c.URL + "/function/f?events&ms=600000")
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Body.Close()
	finish := c.holdRequest("long")
	c.pidOf("long")
	c.finish(1)
	finish()
	c.Until("the new version serves", func() bool { return c.pidOfRequest() != old })
}
