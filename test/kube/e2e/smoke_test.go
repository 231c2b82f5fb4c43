package e2e

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"testing"
)

// The tests of this file run before every change is merged. Together with the start of the node they
// must take less than five minutes, and they assert no times.

// A function starts from zero for callers of its own Service, returns to zero, and starts again.
func TestSmokeService(t *testing.T) {
	r := serviceRelease(t)
	f := r.deploy(t, behindService("smoke"))
	f.waitForSlice(t)
	all, sockets := newServiceClients(f, t, 2)
	all.burst(sockets, "first start", 2)
	f.waitUntilZero(t)
	all.burst(sockets, "second start", 2)
	all.check(t)
}

// After weir inject, a program without fwatchdog goes to zero while it is probed, and starts for a caller.
func TestSmokeInject(t *testing.T) {
	a := plainEcho.start(t, serviceRelease(t), "smoke-inject")
	a.inject(t, "--zero-after=4s")
	a.waitUntilZero(t)
	if err := a.call(t, a.service, 0); err != nil {
		t.Error(err)
	}
}

// An asynchronous call starts a function from zero, and its result can be read.
func TestSmokeAsyncCall(t *testing.T) {
	r := asyncRelease(t)
	f := r.deploy(t, scaleToZero(r.unused("smoke"), nil))
	f.sendAsync(t, 1).expectAllSucceeded(t)
}

// helm upgrade replaces weir's pod. The new pod of weir has the same
// password and volume, keeps the results, and runs the calls that were queued.
func TestSmokeUpgrade(t *testing.T) {
	c := requireNode(t)
	r := &release{c: c, namespace: c.namespace(t, "upgrade"), single: true}
	r.podLogs = followPodLogs(c, r.namespace)
	r.saveAllLogsOnFailure(t)
	r.volume(t, "data-weir-0")
	helm := func(args ...string) {
		c.helm(t, append(args, "-n", r.namespace, "--wait", "--timeout", waitTimeout.String())...)
	}
	weirPod := func(field string) string {
		return c.k(t, "-n", r.namespace, "get", "pod", "weir-0", "-o", "jsonpath={"+field+"}")
	}
	helm("install", "weir", root+"/chart", "--set", "store.embedded=true,resources.requests.cpu=10m")
	generated, err := base64.StdEncoding.DecodeString(c.k(t, "-n", r.namespace, "get", "secret", "weir-auth", "-o", "jsonpath={.data.password}"))
	if err != nil {
		t.Fatal(err)
	}
	finished := r.deploy(t, scaleToZero("finished", nil)).sendAsync(t, 1)
	finished.expectAllSucceeded(t)
	const calls = 20
	f := r.deploy(t, scaleToZero("queued", map[string]string{"weir/stopped": "true"}))
	queued := f.sendAsync(t, calls)
	oldPod := weirPod(".metadata.uid")

	helm("upgrade", "weir", root+"/chart", "--reset-then-reuse-values", "--set", "resources.requests.cpu=11m")

	eventually(t, "weir has a new pod", func() error {
		pods, err := c.pods(r.namespace, "app.kubernetes.io/name=weir")
		if err == nil && (len(pods) != 1 || pods[0].Metadata.UID == oldPod) {
			err = fmt.Errorf("%+v", pods)
		}
		return err
	})
	w := r.instances(t, 1)[0]
	if a := send(t, http.MethodGet, w.url+"/system/functions", "admin:"+string(generated), nil); a.status != http.StatusOK {
		t.Errorf("with the password of the installation: %d %s", a.status, a.body)
	}
	if began, _ := queued.recorder.counts(); len(began) != 0 {
		t.Errorf("%d calls ran while the function was stopped", len(began))
	}
	c.k(t, "-n", r.namespace, "annotate", "deployment", f.name, "weir/stopped-")
	for _, load := range []*asyncLoad{finished, queued} {
		load.urls = []string{w.url}
		load.expectAllSucceeded(t)
	}
}

// sendAsync returns when weir has acknowledged a number of asynchronous calls.
func (f *function) sendAsync(t *testing.T, calls int) *asyncLoad {
	t.Helper()
	load := &asyncLoad{f: f, recorder: startCallRecorder(t, f.r.c, nil), urls: urls(f.r.instances(t, f.r.count())),
		clients: 1, calls: calls, ms: func(int) int { return 0 }}
	load.start().wait(t)
	if n := len(load.acceptedCalls()); n != calls {
		t.Fatalf("%d of %d calls were acknowledged", n, calls)
	}
	return load
}
