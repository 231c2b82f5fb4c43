package main_test

import (
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// heldCall is a weir whose function f runs a call until finish is called.
type heldCall struct {
	*program
	requests requestLog
	id, gate string
}

func startHeldCall(t *testing.T, environment []string, annotations ...string) *heldCall {
	t.Parallel()
	c := &heldCall{requests: newRequestLog(t), gate: filepath.Join(t.TempDir(), "gate")}
	c.program = startAsync(t, "functions:\n"+loggingFunction(t, "f", c.requests, environment, annotations), "WEIR_SHUTDOWN_TIMEOUT=10m")
	c.id = c.submitAccepted("f?until="+c.gate, "")
	c.pidOf(c.id)
	return c
}

func (c *heldCall) reload(environment []string, annotations ...string) {
	c.Write("stack.yaml", "functions:\n"+loggingFunction(c.t, "f", c.requests, environment, annotations))
	c.Signal(syscall.SIGHUP)
}

// pidOf waits until a call has started, and returns its handler.
func (c *heldCall) pidOf(id string) int {
	c.Until("the call starts", func() bool { return len(entriesOf(c.requests.read(), id, eventStarted)) > 0 })
	return entriesOf(c.requests.read(), id, eventStarted)[0].Pid
}

func (c *heldCall) pidOfRequest() int {
	r := c.get("/function/f")
	r.check(c.t, http.StatusOK)
	return c.pidOf(r.Header.Get("X-Call-Id"))
}

func (c *heldCall) release() {
	if err := programtest.WriteFile(c.gate, nil, 0o600); err != nil {
		c.t.Fatal(err)
	}
}

func (c *heldCall) finish(starts int) {
	c.t.Helper()
	c.release()
	call := c.waitEnded(c.id)
	if n := len(entriesOf(c.requests.read(), c.id, eventStarted)); call.State != storage.StateSucceeded || call.Attempts != 1 || n != starts {
		c.t.Errorf("%+v after %d starts", call, n)
	}
}

func (c *heldCall) waitDraining() {
	c.Until("the status shows the replica that drains", func() bool {
		return strings.Contains(c.get("/system/function/f").text, "1 replica will stop after 1 running call")
	})
}

var secondVersion = []string{"VERSION: two"}

//test:slow
func TestNewVersionServesBesideAnOldCall(t *testing.T) {
	c := startHeldCall(t, nil)
	old := c.pidOf(c.id)
	c.reload(secondVersion)
	c.waitDraining()
	for range 10 {
		if c.pidOfRequest() == old || c.pidOf(c.submitAccepted("f", "")) == old {
			t.Fatal("the old version has got new work")
		}
	}
	c.finish(1)
	c.Until("the old version ends", func() bool { return c.Processes("requestlog")[old] == "" })
}

//test:slow
func TestOldVersionServesWhileTheNewOneWaitsForItsCall(t *testing.T) {
	for _, annotation := range []string{`weir/max: "1"`, "weir/group: gpu"} {
		t.Run(annotation[5:8], func(t *testing.T) {
			c := startHeldCall(t, nil, annotation)
			old := c.pidOf(c.id)
			c.reload(secondVersion, annotation)
			c.waitDraining()
			next := c.submitAccepted("f", "")
			if c.pidOfRequest() != old || strings.Contains(c.Log.String(), "f-2 | ") {
				t.Error("both versions run")
			}
			c.finish(1)
			if c.pidOf(next) == old {
				t.Error("the old version has got a new call")
			}
		})
	}
}

//test:slow
func TestDrainingReplicaIsUsedAgain(t *testing.T) {
	c := startHeldCall(t, nil, `weir/max: "1"`)
	c.reload(nil, `weir/max: "1"`, `weir/stopped: "true"`)
	c.waitDraining()
	c.get("/function/f").check(t, http.StatusServiceUnavailable)
	c.reload(nil, `weir/max: "1"`)
	if c.pidOf(c.submitAccepted("f", "")) != c.pidOf(c.id) {
		t.Error("a second replica runs")
	}
	c.finish(1)
}

//test:slow
func TestCallThatShutdownTimeoutCutsRunsAgain(t *testing.T) {
	const oneAttempt = `weir/retry-attempts: "1"`
	c := startHeldCall(t, []string{"shutdown_timeout: 100ms"}, oneAttempt)
	c.reload(secondVersion, oneAttempt)
	c.Until("the call starts again", func() bool { return len(entriesOf(c.requests.read(), c.id, eventStarted)) == 2 })
	c.finish(2)
}

//test:slow
func TestStoppingWeirServesUntilItsCallsHaveEnded(t *testing.T) {
	c := startHeldCall(t, nil)
	c.Signal(syscall.SIGTERM)
	c.WaitLog("shutting down")
	for range 20 {
		c.get("/function/f?ms=5", "Connection: close").check(t, http.StatusOK)
	}
	c.get("/healthz").check(t, http.StatusOK)
	next := c.submitAccepted("f", "")
	c.release()
	c.Wait()
	c.Launch().Ready()
	c.waitStore()
	c.waitEnded(next)
	c.finish(1)
}

//test:slow
func TestCtrlCClosesThePortBesideACall(t *testing.T) {
	c := startHeldCall(t, nil)
	c.Signal(syscall.SIGINT)
	c.Until("the port is closed", func() bool {
		connection, err := net.Dial("tcp", c.Addr)
		if err == nil {
			_ = connection.Close()
		}
		return err != nil
	})
	c.release()
	c.Wait()
}

// holdRequest sends a request that runs until finish is called.
func (c *heldCall) holdRequest(id string) (finish func()) {
	gate, done := c.gate+id, make(chan struct{})
	go func() {
		defer close(done)
		c.get("/function/f?until="+gate, "X-Call-Id: "+id).check(c.t, http.StatusOK)
	}()
	return func() {
		if err := programtest.WriteFile(gate, nil, 0o600); err != nil {
			c.t.Fatal(err)
		}
		<-done
	}
}

//test:slow
func TestOldVersionFinishesARequestThatItTookWhileItDrained(t *testing.T) {
	c := startHeldCall(t, nil, `weir/max: "1"`)
	old := c.pidOf(c.id)
	c.reload(secondVersion, `weir/max: "1"`)
	c.waitDraining()
	finish := c.holdRequest("long")
	c.pidOf("long")
	c.finish(1)
	for range 20 { // several times callPollInterval
		c.get("/function/f?ms=10").check(t, http.StatusOK)
	}
	finish()
	c.Until("the new version serves", func() bool { return c.pidOfRequest() != old })
}

//test:slow
func TestOldVersionGetsNoOverflowOfTheNewOne(t *testing.T) {
	c := startHeldCall(t, nil, `weir/max: "2"`)
	c.reload([]string{"max_inflight: 1"}, `weir/max: "2"`)
	c.waitDraining()
	finishFirst := c.holdRequest("first")
	current := c.pidOf("first")
	finishSecond := c.holdRequest("second")
	c.Until("the second request waits", func() bool { return strings.Contains(c.get("/system/function/f").text, "1 waiting") })
	finishFirst()
	finishSecond()
	if c.pidOf("second") != current {
		t.Error("the old version has got a request")
	}
	c.finish(1)
}

//test:race-soak
//test:slow
func TestDependencyWorksAsBeforeWhileItsDependentDrains(t *testing.T) {
	c := startHeldCall(t, nil)
	load := func(environment []string, others string) {
		c.Write("stack.yaml", "functions:\n"+others+loggingFunction(t, "f", c.requests, environment, []string{"weir/depends-on: db", `weir/max: "1"`})+
			loggingFunction(t, "db", c.requests, environment, []string{`weir/max: "1"`}))
		c.Signal(syscall.SIGHUP)
	}
	load(nil, "")
	c.Until("db serves", func() bool { return c.get("/function/db").StatusCode == http.StatusOK })
	load(secondVersion, loggingFunction(t, "other", c.requests, nil, []string{"weir/depends-on: db"}))
	c.waitDraining()
	c.waitEnded(c.submitAccepted("db", ""))
	c.get("/function/other").check(t, http.StatusOK)
	c.finish(1)
}
