package e2e

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
)

// If a pod cannot start, callers and owners of the function get Kubernetes' own reason.
func TestPodsThatCannotStart(t *testing.T) {
	c := requireCluster(t)
	r := c.install(t, "e2e-start", "env.WEIR_HOLD_TIMEOUT=20s")
	w := r.instances(t, 2)[0]
	c.apply(t, r.namespace, "{apiVersion: v1, kind: LimitRange, metadata: {name: small}, spec: {limits: [{type: Container, max: {memory: 1Gi}}]}}")
	type m = map[string]any
	pod := func(d m) m { return d["spec"].(m)["template"].(m)["spec"].(m) }
	container := func(d m) m { return pod(d)["containers"].([]m)[0] }
	var all sync.WaitGroup
	for _, tc := range []struct {
		name, reason, message string
		patch                 func(m)
	}{
		{"image", "ErrImagePull|ImagePullBackOff", "registry.invalid", func(d m) {
			container(d)["image"], container(d)["imagePullPolicy"] = "registry.invalid/none:1", "IfNotPresent"
		}},
		{"config", "CreateContainerConfigError", "no-such-map", func(d m) {
			container(d)["envFrom"] = []m{{"configMapRef": m{"name": "no-such-map"}}}
		}},
		{"node", "Unschedulable", "node", func(d m) { pod(d)["nodeSelector"] = m{"disk": "none"} }},
		{"quota", "FailedCreate", "maximum memory usage", func(d m) {
			container(d)["resources"] = m{"limits": m{"memory": "2Gi"}, "requests": m{"memory": "1Mi"}}
		}},
		{"volume", "FailedMount", "no-such-secret", func(d m) {
			pod(d)["volumes"] = append(pod(d)["volumes"].([]m), m{"name": "missing", "secret": m{"secretName": "no-such-secret"}})
			container(d)["volumeMounts"] = append(container(d)["volumeMounts"].([]m), m{"name": "missing", "mountPath": "/secret"})
		}},
		{"sidecar", "ErrImagePull|ImagePullBackOff", "registry.invalid", func(d m) {
			pod(d)["containers"] = append(pod(d)["containers"].([]m), m{"name": "logs", "image": "registry.invalid/none:1",
				"readinessProbe": m{"tcpSocket": m{"port": 9000}}, "securityContext": container(d)["securityContext"],
				"resources": m{"limits": m{"memory": "16Mi"}}})
		}},
		{"init", "ErrImagePull|ImagePullBackOff", "registry.invalid", func(d m) {
			pod(d)["initContainers"] = []m{{"name": "prepare", "image": "registry.invalid/none:1", "securityContext": container(d)["securityContext"],
				"resources": m{"limits": m{"memory": "16Mi"}}}}
		}},
	} {
		spec := scaleToZero(tc.name, nil)
		spec.Patch = tc.patch
		f := r.deploy(t, spec)
		contains := func(where, text string, want string) {
			for option := range strings.SplitSeq(want, "|") {
				if strings.Contains(text, option) {
					return
				}
			}
			t.Errorf("%s: %s: expected %s: %s", tc.name, where, want, text)
		}
		all.Go(func() {
			a := send(t, "GET", w.url+f.path(), "", nil)
			if a.status != 503 {
				t.Errorf("%s: %d", tc.name, a.status)
			}
			contains("response", a.body, tc.reason)
			// Nothing but a change by the owner would help these.
			if early := strings.Contains(a.body, "cannot start"); early != slices.Contains([]string{"image", "config", "init", "sidecar"}, tc.name) {
				t.Errorf("%s: rejected before the hold timeout: %t: %s", tc.name, early, a.body)
			}
			contains("status", send(t, "GET", w.url+"/status-function/"+tc.name, "", nil).body, tc.reason)
			description := send(t, "GET", w.url+"/system/function/"+tc.name, "admin:"+password, nil).body
			contains("description", description, tc.reason)
			contains("description", description, tc.message)
			if strings.Contains(description, "i/o timeout") {
				t.Errorf("%s: image pulls on the node must fail at once, or they can exceed WEIR_HOLD_TIMEOUT: %s", tc.name, description)
			}
			eventually(t, "an Event for "+tc.name, func() error {
				events, err := c.kubectl("", "-n", r.namespace, "get", "events", "-o", "jsonpath={.items[*].message}",
					"--field-selector", "reason=NotStarted,involvedObject.kind=Deployment,involvedObject.name="+tc.name)
				if err == nil && !strings.Contains(events, tc.message) {
					err = fmt.Errorf("%q", events)
				}
				return err
			})
		})
	}
	all.Wait()
}

// The test node enforces no NetworkPolicies, so a closed port stands for one that rejects connections.
func TestReadyPodThatWeirCannotReach(t *testing.T) {
	c := requireCluster(t)
	r := c.install(t, "e2e-unreached", "env.WEIR_HOLD_TIMEOUT=35s")
	w := r.instances(t, 2)[0]
	f := r.deploy(t, scaleToZero("closed", map[string]string{"weir/port": "9999"}))
	if a := send(t, "GET", w.url+f.path(), "", nil); a.status != 503 || !strings.Contains(a.body, "NetworkPolicies") {
		t.Errorf("the caller gets %d: %s", a.status, a.body)
	}
	eventually(t, "an Event that names the port and NetworkPolicies", func() error {
		events, err := c.kubectl("", "-n", r.namespace, "get", "events", "-o", "jsonpath={.items[*].message}", "--field-selector", "reason=PodUnreachable")
		if err == nil && !(strings.Contains(events, "port 9999") && strings.Contains(events, "NetworkPolicies")) {
			err = fmt.Errorf("%q", events)
		}
		return err
	})
}
