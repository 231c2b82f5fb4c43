package main_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestDrain: after SIGTERM weir finishes the requests that it has accepted, whether
// they run, wait for a slot, or wait for their function to start.
func TestDrain(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "one", []string{"max_inflight: 1"}, []string{`weir/max: "1"`})+
		function(t, "zero", nil, scaledToZero))
	received := func(name string) float64 {
		return p.metric(fmt.Sprintf(`gateway_function_invocation_started{function_name="%s.default"}`, name))
	}
	busy := p.startRequests(5, "/function/one?ms=300") // one after the other
	p.Until("weir has received all requests to the busy function", func() bool { return received("one") == 5 })
	waking := p.startRequests(5, "/function/zero?ms=300")
	p.Until("a request wakes a function", func() bool { return received("zero") > 0 })
	p.Signal(syscall.SIGTERM)
	if n := busy(); n != 5 {
		t.Errorf("%d of 5 running and waiting requests succeeded", n)
	}
	// The others may have connected after the listener closed.
	if n := waking(); n < 1 {
		t.Error("no request that woke a function succeeded")
	}
	if code := p.Wait(); code != 0 {
		t.Errorf("exit code %d", code)
	}
	p.CheckLeftovers()
}

// TestDrainInterval: after SIGTERM weir reports that it is not ready, but serves until
// load balancers have had time to notice.
func TestDrainInterval(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "echo", nil, scaledToZero), "WEIR_DRAIN_INTERVAL=10m")
	p.Signal(syscall.SIGTERM)
	p.Until("/healthz returns 503", func() bool { return p.get("/healthz").StatusCode == http.StatusServiceUnavailable })
	p.get("/function/echo").check(t, http.StatusOK)
	if code := p.ForceStop(syscall.SIGTERM); code != 0 {
		t.Errorf("exit code %d", code)
	}
}

func TestSecondSignal(t *testing.T) {
	t.Parallel()
	for name, drainInterval := range map[string]string{"before the port closes": "10m", "after the port has closed": "0s"} {
		t.Run(name, func(t *testing.T) { testSecondSignal(t, "WEIR_DRAIN_INTERVAL="+drainInterval) })
	}
}

func testSecondSignal(t *testing.T, setting string) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "echo", []string{"exec_timeout: 10m", "write_timeout: 10m"}, scaledToZero), "WEIR_SHUTDOWN_TIMEOUT=10m", setting)
	p.get("/function/echo").check(t, http.StatusOK)
	wait := p.startRequests(1, "/function/echo?ms=600000")
	p.Until("a long request runs", func() bool { return p.inFlight("echo") == 1 })
	if code := p.ForceStop(syscall.SIGTERM); code != 0 {
		t.Errorf("exit code %d", code)
	}
	if wait() != 0 {
		t.Error("the long request succeeded")
	}
	if log := p.Log.String(); !strings.Contains(log, "requests aborted: still running at the second signal") ||
		strings.Contains(log, "WEIR_SHUTDOWN_TIMEOUT") || strings.Contains(log, "upgraded connections") {
		t.Error("the log does not give the signal as the only reason")
	}
	p.CheckLeftovers()
}

func TestShutdownTimeout(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "echo", []string{"shutdown_timeout: 1s"}, scaledToZero), "WEIR_SHUTDOWN_TIMEOUT=1s")
	p.get("/function/echo").check(t, http.StatusOK)
	wait := p.startRequests(1, "/function/echo?ms=600000")
	p.Until("a long request runs", func() bool { return p.inFlight("echo") == 1 })
	p.Signal(syscall.SIGTERM)
	if code := p.Wait(); code != 0 {
		t.Errorf("exit code %d", code)
	}
	if wait() != 0 || !strings.Contains(p.FinalLog(), "requests aborted: still running after WEIR_SHUTDOWN_TIMEOUT") {
		t.Error("the request was not aborted, or the log does not say so")
	}
	p.CheckLeftovers()
}

// TestKilledWeir: no process of a function outlives weir. The next weir removes the temporary directory.
//
//test:slow
func TestKilledWeir(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "echo", nil, scaledToZero)+
		"  fork:\n    fprocess: sh -c 'sleep 1000 & setsid sleep 1000 & wait'\n    environment:\n      mode: streaming\n      exec_timeout: 10m\n"+
		"    annotations:\n      weir/zero: \"true\"\n")
	p.get("/function/echo").check(t, http.StatusOK)
	wait := p.startRequests(1, "/function/fork")
	p.Until("its child processes run", func() bool { return len(p.Processes("sleep")) >= 2 })
	p.Signal(syscall.SIGKILL)
	p.Wait()
	wait()
	programtest.Eventually(t, "the processes of its functions have ended", func() bool { return len(p.Processes("")) == 0 })
	p.Launch().Ready().Signal(syscall.SIGTERM)
	p.Wait()
	p.CheckLeftovers()
}

// TestKilledReplica: requests that may be repeated survive the crash of a replica.
//
//test:slow
func TestKilledReplica(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "echo", nil, []string{`weir/min: "3"`, `weir/max: "3"`}))
	kills := programtest.Rounds(1, 3, 30)
	stop := make(chan struct{})
	var all sync.WaitGroup
	var succeeded, failed atomic.Int64
	for range 8 {
		all.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				r, err := p.do(http.MethodGet, "/function/echo?ms=2", nil)
				if err == nil && r.StatusCode == http.StatusOK {
					succeeded.Add(1)
					continue
				}
				failed.Add(1)
				t.Errorf("%v %q", err, r.text)
			}
		})
	}
	wait := func() {
		before := succeeded.Load()
		p.Until("fifty more requests are done", func() bool { return succeeded.Load()+failed.Load() >= before+50 })
	}
	ended := func() int { return strings.Count(p.Log.String(), "event=ReplicaEnded") }
	for i := range kills {
		p.waitReplicas("echo", 3)
		wait()
		for pid, line := range p.Processes("fwatchdog") {
			if strings.HasPrefix(line, programtest.BuildFwatchdog(t)) {
				_ = syscall.Kill(pid, syscall.SIGKILL)
				break
			}
		}
		p.Until("weir notices it", func() bool { return ended() > i })
	}
	wait()
	close(stop)
	all.Wait()
	if n := ended(); n != kills {
		t.Errorf("%d replicas ended, but %d were killed", n, kills)
	}
}
