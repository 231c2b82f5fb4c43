package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// Replicas are added only for work that a new replica could do. Queued calls get theirs at once, lose them when none
// can start, and run after the repair.
func TestCallsKeepNoPodsThatCannotStart(t *testing.T) {
	r := asyncRelease(t)
	spec := scaleToZero(r.unused("unstartable"), map[string]string{"weir/max": "4"})
	spec.Env = map[string]string{"max_inflight": "1"}
	spec.Patch = func(d map[string]any) { needConfigMap(d, spec.Name) }
	f := r.deploy(t, spec)
	calls := f.sendAsync(t, 20)
	f.waitForStatus(t, "says that the calls do not count", func(text string) bool { return strings.Contains(text, "because no replica can start") })
	f.waitForAtMostPods(t, 1)
	if n, err := f.replicas(); err != nil || n != 1 {
		t.Errorf("%d replicas for calls that none can run: %v", n, err)
	}
	r.c.k(t, "-n", r.namespace, "create", "configmap", spec.Name)
	calls.expectAllSucceeded(t)
}

// Once the demand is gone, a function returns to zero or to its minimum, whatever else is wrong.
func TestFaultyFunctionsComeToRest(t *testing.T) {
	requireNode(t)
	r := sharedRelease(t)
	soon := map[string]string{"weir/zero-after": "5s", "weir/hold-timeout": "5s"}
	first, recreated, hanging := r.unused("unconfigured"), r.unused("recreated"), r.unused("hanging")
	together(t, map[string]func(*testing.T){
		"first version never starts": func(t *testing.T) {
			spec := scaleToZero(first, soon)
			spec.Replicas = 1
			spec.Patch = func(d map[string]any) { needConfigMap(d, spec.Name) }
			r.deploy(t, spec).waitUntilZero(t)
		},
		"Recreate crashes after a wake-up": func(t *testing.T) {
			spec := scaleToZero(recreated, soon)
			spec.Env = map[string]string{"LISTEN": "nowhere"}
			spec.Patch = func(d map[string]any) { d["spec"].(map[string]any)["strategy"] = map[string]any{"type": "Recreate"} }
			f := r.deploy(t, spec)
			if a := send(t, "GET", r.instances(t, r.count())[0].url+f.path(), "", nil); a.status < 500 {
				t.Fatalf("%d %s", a.status, a.body)
			}
			f.waitUntilZero(t)
		},
		"new version hangs": func(t *testing.T) {
			spec := functionSpec{Name: hanging, Replicas: 1, Annotations: map[string]string{"weir/function": "true"}}
			spec.Patch = func(d map[string]any) {
				d["spec"].(map[string]any)["progressDeadlineSeconds"] = 10
				container(d)["readinessProbe"] = map[string]any{"httpGet": map[string]any{"path": "/_/ready", "port": 8080}, "periodSeconds": 1}
			}
			f := r.deploy(t, spec)
			r.c.k(t, "-n", r.namespace, "wait", "deployment/"+f.name, "--for=condition=Available", "--timeout=3m")
			r.c.k(t, "-n", r.namespace, "set", "env", "deployment/"+f.name, "listen_after=1h")
			f.waitForStatus(t, "names the deadline", func(text string) bool { return strings.Contains(text, "ProgressDeadlineExceeded") })
			for replicas := 2; replicas <= 4; replicas++ {
				r.c.k(t, "-n", r.namespace, "annotate", "deployment", f.name, "--overwrite", fmt.Sprint("weir/min=", replicas))
				eventually(t, "the pods for the new minimum", func() error {
					pods, err := f.pods()
					if err == nil && len(pods) <= replicas {
						err = fmt.Errorf("%d pods", len(pods))
					}
					return err
				})
			}
			r.c.k(t, "-n", r.namespace, "annotate", "deployment", f.name, "--overwrite", "weir/min=1", "weir/down-window=off")
			f.waitForAtMostPods(t, 2)
			if err := <-f.call(r.instances(t, r.count())[0].url, 0); err != nil {
				t.Errorf("the old version does not serve: %v", err)
			}
		},
	})
}

// A version that loads for longer than its progress deadline and its idle time starts at the first wake-up.
func TestSlowVersionStartsFromZero(t *testing.T) {
	requireNode(t)
	r := sharedRelease(t)
	spec := scaleToZero(r.unused("slow-version"), map[string]string{"weir/zero-after": "3s", "weir/gateway-only": "true"})
	spec.Image = "echo-plain"
	spec.Patch = func(d map[string]any) {
		d["spec"].(map[string]any)["progressDeadlineSeconds"] = 5
		container(d)["readinessProbe"] = nil
		container(d)["startupProbe"] = map[string]any{"tcpSocket": map[string]any{"port": 8080}, "periodSeconds": 1, "failureThreshold": 600}
	}
	f := r.deploy(t, spec)
	r.c.k(t, "-n", r.namespace, "rollout", "status", "deployment/"+f.name)
	r.c.k(t, "-n", r.namespace, "set", "env", "deployment/"+f.name, "listen_after=30s")
	r.c.k(t, "-n", r.namespace, "rollout", "status", "deployment/"+f.name)
	if a := send(t, "POST", r.instances(t, r.count())[0].url+"/wake-function/"+f.name, "", nil); a.status >= 300 {
		t.Fatalf("%d %s", a.status, a.body)
	}
	r.c.k(t, "-n", r.namespace, "wait", "deployment/"+f.name, "--for=jsonpath={.status.readyReplicas}=1", "--timeout", waitTimeout.String())
	f.waitUntilZero(t)
}

// needConfigMap keeps the pods of a Deployment from starting until there is a ConfigMap with this name.
func needConfigMap(deployment map[string]any, name string) {
	container(deployment)["envFrom"] = []map[string]any{{"configMapRef": map[string]any{"name": name}}}
}
