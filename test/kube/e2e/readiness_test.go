package e2e

import (
	"net/http"
	"sync"
	"testing"
)

// An application that listens but responds with 503 at first gets the request that woke it only when its
// own probe passes.
func TestWakingWaitsForTheApplicationsProbe(t *testing.T) {
	requireNode(t)
	r := sharedRelease(t)
	w := r.instances(t, r.count())[0]
	type m = map[string]any
	// The kubelet does not make this check during the test, so weir must.
	get := m{"httpGet": m{"path": "/", "port": "web"}, "initialDelaySeconds": 3600}
	var all sync.WaitGroup
	defer all.Wait()
	for _, tc := range []struct {
		name, image, field string
		probe              m
	}{
		{"warm-watchdog", "echo", "readinessProbe", get},
		{"warm-plain", "echo-plain", "readinessProbe", get},
		{"warm-startup", "echo", "startupProbe", get},
		{"warm-exec", "echo", "readinessProbe", m{
			"exec": m{"command": []string{"/fwatchdog", "-run-healthcheck"}}, "initialDelaySeconds": 10, "periodSeconds": 1, "timeoutSeconds": 10,
		}},
	} {
		spec := scaleToZero(tc.name, nil)
		spec.Image, spec.Env = tc.image, map[string]string{"warm_up": "5s"}
		spec.Patch = func(d m) {
			container(d)["ports"] = []m{{"name": "web", "containerPort": 8080}}
			container(d)[tc.field] = tc.probe
		}
		f := r.deploy(t, spec)
		all.Go(func() {
			if a := send(t, http.MethodGet, w.url+f.path(), "", nil); a.status != http.StatusOK {
				t.Errorf("%s: %d %s", tc.name, a.status, a.body)
			}
		})
	}
}
