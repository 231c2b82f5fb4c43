package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
)

// A function that somebody scales to zero stays there until its next request. With
// weir/stopped, nothing starts it.
func TestStoppedByOwner(t *testing.T) {
	r := restrictedRelease(t)
	f := r.deploy(t, functionSpec{Name: r.unused("stopped"), Replicas: 1, Annotations: map[string]string{"weir/function": "true"}})
	f.waitForReplicas(t, 1)
	url := r.instances(t, 2)[0].url + f.path()
	keptAtZero := func(reason string) {
		t.Helper()
		f.waitUntilZero(t)
		eventually(t, "the leader leaves it at zero", func() error {
			if e := r.explain(t, f.name).Autoscaling; e.Reason != reason {
				return fmt.Errorf("%+v", e)
			}
			return nil
		})
		if n, err := f.replicas(); n != 0 || err != nil {
			t.Fatalf("%d replicas, %v", n, err)
		}
	}
	f.scale(t, 0)
	keptAtZero("asleep")
	if resp, text := do(t, http.MethodGet, url, nil); resp.StatusCode != http.StatusOK {
		t.Fatalf("%s %s", resp.Status, text)
	}

	annotate := func(value string) {
		t.Helper()
		r.c.k(t, "-n", r.namespace, "annotate", "deployment", f.name, value)
	}
	annotate("weir/stopped=true")
	keptAtZero("stopped")
	if resp, text := do(t, http.MethodGet, url, nil); resp.StatusCode != http.StatusServiceUnavailable || !strings.Contains(text, "weir/stopped") {
		t.Errorf("%s %s", resp.Status, text)
	}
	f.scale(t, 2)
	keptAtZero("stopped")
	annotate("weir/stopped-")
	f.waitForReplicas(t, 1)
}

// Pods without fwatchdog get no more requests than the max_inflight of their container. They
// are scaled to zero only if all requests come through weir.
func TestPodsWithoutFwatchdog(t *testing.T) {
	const maxInflight = 2
	r := restrictedRelease(t)
	f := r.deploy(t, functionSpec{
		Name: r.unused("direct"), Image: "echo-plain", Replicas: 1, Env: map[string]string{"max_inflight": fmt.Sprint(maxInflight)},
		Annotations: map[string]string{"weir/function": "true", "weir/zero": "true", "weir/zero-after": "5s", "weir/max": "1"},
	})
	f.waitForReplicas(t, 1)
	var all sync.WaitGroup
	for i := range 12 {
		url := r.instances(t, 2)[i%2].url + f.path() + "?ms=300"
		all.Go(func() {
			resp, text, err := tryDo(http.MethodGet, url, nil)
			if err != nil || resp.StatusCode != http.StatusOK || resp.Header.Get("X-Running") > fmt.Sprint(maxInflight) {
				t.Errorf("%v %+v %s", err, resp, text)
			}
		})
	}
	all.Wait()
	eventually(t, "an Event says that the function is not scaled to zero", func() error {
		events, err := r.c.kubectl("", "-n", r.namespace, "get", "events", "--field-selector", "reason=NotScaledToZero,involvedObject.name="+f.name, "-o", "name")
		if err == nil && events == "" {
			err = errors.New("no Event")
		}
		return err
	})
	if n, err := f.replicas(); n != 1 || err != nil {
		t.Errorf("%d replicas, %v", n, err)
	}
	r.c.k(t, "-n", r.namespace, "annotate", "deployment", f.name, "weir/gateway-only=true")
	f.waitUntilZero(t)
}
