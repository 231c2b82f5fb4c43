package e2e

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// traefikThrottle is how often Traefik applies changes by default.
const traefikThrottle = 2 * time.Second

// startTraefik runs Traefik with its default settings for the Ingresses of a release's namespace, and returns
// its URL. It connects to the addresses in EndpointSlices, and repeats no request.
func startTraefik(t *testing.T, path string, r *release) string {
	t.Helper()
	return startTraefikWith(t, path, r, "kubernetesIngress")
}

// startTraefikWith is startTraefik for any of Traefik's Kubernetes providers.
func startTraefikWith(t *testing.T, path string, r *release, provider string) string {
	t.Helper()
	address := programtest.FreeAddr(t)
	cmd := exec.Command(path, "--global.checkNewVersion=false", "--global.sendAnonymousUsage=false",
		"--entryPoints.web.address="+address, "--providers."+provider+".namespaces="+r.namespace)
	cmd.Dir, cmd.Env = t.TempDir(), []string{"KUBECONFIG=" + r.c.kubeconfig}
	programtest.Start(t, cmd)
	return "http://" + address
}

// A published function has an Ingress for the path /NAME that names its own Service.
type published struct {
	*function
	traefik string
}

func (f *function) publish(t *testing.T, traefik string) published {
	t.Helper()
	port := f.r.c.k(t, "-n", f.r.namespace, "get", "service", f.name, "-o", "jsonpath={.spec.ports[0].port}")
	f.r.c.k(t, "-n", f.r.namespace, "create", "ingress", f.name, fmt.Sprintf("--rule=/%[1]s=%[1]s:%s", f.name, port))
	t.Cleanup(func() { _, _ = f.r.c.kubectl("", "-n", f.r.namespace, "delete", "ingress", f.name) })
	return published{f, traefik}
}

// calls are POST requests through Traefik. Without a number, they go on until they are stopped.
func (p published) calls(t *testing.T, n, want int) *runningLoad {
	return startLoad(t, load{URLs: []string{p.traefik}, Clients: 4, N: n, Pause: 40 * time.Millisecond, Next: func(i int64) request {
		return request{Path: "/" + p.name, Body: fmt.Append(nil, "call ", i), Want: want}
	}})
}

// waitForStatus waits until Traefik responds with a status.
func (p published) waitForStatus(t *testing.T, want int) {
	t.Helper()
	eventually(t, fmt.Sprint("status ", want, " from Traefik"), func() error {
		time.Sleep(100 * time.Millisecond)
		if failures := p.calls(t, 1, want).wait().Failures; len(failures) > 0 {
			return failures[0].Err
		}
		return nil
	})
}

// waitForListing waits until the function's Service lists weir as ready, or as not ready.
func (p published) waitForListing(t *testing.T, ready bool) {
	t.Helper()
	eventually(t, fmt.Sprint("weir is listed with ready: ", ready), func() error {
		var slice struct {
			Endpoints []struct{ Conditions struct{ Ready bool } }
		}
		err := p.r.c.get("/apis/discovery.k8s.io/v1/namespaces/"+p.r.namespace+"/endpointslices/"+p.name+"-weir-ipv4", &slice)
		if err == nil && (len(slice.Endpoints) == 0 || slice.Endpoints[0].Conditions.Ready != ready) {
			err = fmt.Errorf("%+v", slice)
		}
		return err
	})
}

// callUntilDirect sends requests until Traefik has removed weir from the path.
func (p published) callUntilDirect(t *testing.T, what string) *result {
	t.Helper()
	calls := p.calls(t, 0, http.StatusOK)
	p.waitForListing(t, false)
	time.Sleep(traefikThrottle + time.Second)
	result := calls.stop()
	result.expectNoFailures(t, what)
	t.Logf("%s: %d requests, %d pods", what, result.Done, len(result.Pods))
	return result
}

// cycle lets the function go to zero and wakes it: at the moment when the replicas are written, while the last
// pod stops, and when it has gone.
func (p published) cycle(t *testing.T) {
	for _, pause := range []time.Duration{0, traefikThrottle, 3 * traefikThrottle} {
		p.waitForZero(t)
		time.Sleep(pause)
		p.callUntilDirect(t, fmt.Sprint(pause, " after zero"))
	}
}

// interrupt sends requests at the moment when weir is listed as ready, which keeps the pod. Then each instance
// of weir is asked to remove the pod under load.
func (p published) interrupt(t *testing.T) {
	p.callUntilDirect(t, "start")
	before, err := p.pods()
	if err != nil || len(before) != 1 {
		t.Fatalf("%d pods: %v", len(before), err)
	}
	p.waitForListing(t, true)
	if pods := p.callUntilDirect(t, "before zero").Pods; len(pods) != 1 || pods[before[0].Metadata.Name] == 0 {
		t.Errorf("responses of %v, want only those of %s", pods, before[0].Metadata.Name)
	}
	for _, w := range p.r.instances(t, p.r.count()) {
		calls := p.calls(t, 0, http.StatusOK)
		scale := request{
			Path: "/system/scale-function/" + p.name, Body: []byte(`{"replicas":0}`), Want: http.StatusAccepted,
			Header: http.Header{"Authorization": {credentials}},
		}
		startLoad(t, load{URLs: []string{w.url}, Clients: 1, N: 1, Next: func(int64) request { return scale }}).wait().expectNoFailures(t, "scale")
		p.callUntilDirect(t, "scaled by "+w.name)
		result := calls.stop()
		if result.expectNoFailures(t, "scaled by "+w.name); len(result.Pods) < 2 {
			t.Errorf("responses of %v, want those of a new pod too", result.Pods)
		}
	}
}

// Traefik ignores terminating endpoints. With weir/ready-at-zero it wakes a function all the same, and no request
// fails while the function goes to zero or comes back.
func TestTraefikWakesFunctions(t *testing.T) {
	requireNode(t)
	path, err := program("traefik/bin/traefik")
	if err != nil {
		t.Skip("needs Traefik from conda-forge: run make e2e-deps")
	}
	r := serviceRelease(t)
	traefik := startTraefik(t, path, r)
	deploy := func(name string) published {
		return r.deploy(t, behindService(r.unused(name))).publish(t, traefik)
	}
	injected := plainEcho.start(t, r, r.unused("traefik-injected"))
	injected.inject(t, "--zero-after=2s")
	tests := map[published]func(published, *testing.T){
		deploy("traefik-cycle"): published.cycle, deploy("traefik-interrupt"): published.interrupt,
		injected.publish(t, traefik): published.cycle,
	}
	var all sync.WaitGroup
	for p, test := range tests {
		all.Go(func() { // t.Parallel would run only as many as there are processors
			t.Run(strings.TrimPrefix(p.name, "traefik-"), func(t *testing.T) {
				p.waitForListing(t, false)
				p.waitUntilZero(t)
				p.waitForStatus(t, http.StatusServiceUnavailable)
				p.calls(t, 50, http.StatusServiceUnavailable).wait().expectNoFailures(t, "without the setting")
				r.c.k(t, "-n", r.namespace, "annotate", "deployment", p.name, "weir/ready-at-zero=true")
				p.waitForStatus(t, http.StatusOK)
				test(p, t)
			})
		})
	}
	all.Wait()
}
