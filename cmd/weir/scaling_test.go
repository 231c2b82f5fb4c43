package main_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// scalingOf returns the replicas of a function, and the reason of the last decision.
func (p *program) scalingOf(name string) (replicas int, reason string) {
	p.t.Helper()
	var status struct {
		Replicas    int
		Autoscaling struct{ Reason string }
	}
	if err := json.Unmarshal([]byte(p.get("/system/function/"+name).text), &status); err != nil {
		p.t.Fatal(err)
	}
	return status.Replicas, status.Autoscaling.Reason
}

// TestWaitingRequestsAddReplicas: a function that is scaled by another load than its
// requests gets more replicas if all its slots are taken and requests wait.
func TestWaitingRequestsAddReplicas(t *testing.T) {
	t.Parallel()
	stack, types := "functions:\n", []string{"rps", "cpu"}
	for _, name := range types {
		f := function(t, name, []string{"max_inflight: 1"}, []string{`weir/max: "2"`})
		stack += strings.Replace(f, "weir/type: capacity", "weir/type: "+name, 1)
	}
	p := startLocal(t, stack)
	waits := map[string]func() int{}
	for _, name := range types {
		waits[name] = p.startRequests(4, "/function/"+name+"?ms=1500")
	}
	for name, wait := range waits {
		programtest.Eventually(t, name+" has two replicas", func() bool {
			replicas, _ := p.scalingOf(name)
			return replicas == 2
		})
		if n := wait(); n != 4 {
			t.Errorf("%s: %d of 4 requests succeeded", name, n)
		}
	}
}

// TestStoppedByHand: a function that is scaled to zero through the API stays there until its
// next request, even if scale-to-zero is off.
func TestStoppedByHand(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "f", nil, nil))
	programtest.Eventually(t, "the function starts without a request", func() bool {
		replicas, reason := p.scalingOf("f")
		return replicas == 1 && reason == "steady"
	})
	p.request(http.MethodPost, "/system/scale-function/f", `{"replicas":0}`).check(t, http.StatusAccepted)
	programtest.Eventually(t, "the autoscaler leaves it at zero", func() bool {
		replicas, reason := p.scalingOf("f")
		if replicas > 0 {
			t.Fatalf("%d replicas because of %q", replicas, reason)
		}
		return reason == "asleep"
	})
	p.get("/function/f").check(t, http.StatusOK)
}

// TestStoppedByAnnotation: weir/stopped stops a running function. Requests get a 503 with the
// reason at once, and async calls wait until the annotation is removed.
//
//test:slow
func TestStoppedByAnnotation(t *testing.T) {
	t.Parallel()
	requests := newRequestLog(t)
	stack := func(stopped string) string {
		return "functions:\n" + loggingFunction(t, "f", requests, nil, []string{"weir/stopped: " + stopped})
	}
	p := startAsync(t, stack("'false'"))
	p.waitReplicas("f", 1)
	p.Write("stack.yaml", stack("'true'"))
	p.Signal(syscall.SIGHUP)
	p.waitReplicas("f", 0)
	for _, path := range []string{"/function/f", "/wake-function/f", "/function/f/_/ready"} {
		p.get(path).check(t, http.StatusServiceUnavailable, "weir/stopped")
	}
	p.request(http.MethodPost, "/system/scale-function/f", `{"replicas":1}`).check(t, http.StatusConflict, "weir/stopped")
	id := p.submitAccepted("f", "")
	programtest.Eventually(t, "the autoscaler keeps it at zero", func() bool {
		replicas, reason := p.scalingOf("f")
		return replicas == 0 && reason == "stopped"
	})
	if call, _ := p.status(id); call.State != storage.StateQueued || len(requests.read()) > 0 {
		t.Errorf("%+v, requests %v", call, requests.read())
	}
	p.Write("stack.yaml", stack("'false'"))
	p.Signal(syscall.SIGHUP)
	p.waitEnded(id)
	p.get("/function/f").check(t, http.StatusOK)
}
