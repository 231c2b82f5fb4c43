package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestStarting(t *testing.T) {
	c := requireNode(t)
	r := sharedRelease(t)
	w := r.instances(t, 2)[0]
	deploy := func(t *testing.T, name, startAfter string, annotations map[string]string, probe map[string]any) *function {
		spec := scaleToZero(r.unused(name), annotations)
		spec.Image, spec.Env = "fibonacci", map[string]string{"START_AFTER": startAfter}
		if probe != nil {
			spec.Patch = func(d map[string]any) { container(d)["readinessProbe"] = probe }
		}
		return r.deploy(t, spec)
	}

	t.Run("a slow start outlasts its caller and zero-after", func(t *testing.T) {
		f := deploy(t, "slow", "12s", map[string]string{"weir/zero-after": "3s", "weir/hold-timeout": "1s"}, nil)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		req, _ := http.NewRequestWithContext(ctx, "GET", w.url+f.path(), nil)
		if res, err := http.DefaultClient.Do(req); err != nil {
			t.Errorf("expected 503 after weir/hold-timeout: %v", err)
		} else if res.Body.Close(); res.StatusCode != 503 {
			t.Errorf("expected 503 after weir/hold-timeout: %s", res.Status)
		}
		eventually(t, "a started pod", func() error {
			if body := send(t, "GET", w.url+"/status-function/"+f.name, "", nil).body; !strings.Contains(body, `"NumberReady":1`) {
				return fmt.Errorf("%s", body)
			}
			return nil
		})
		f.waitUntilZero(t)
	})

	t.Run("a crash loop is reported, and ends with a rollout", func(t *testing.T) {
		// Without a probe, the kubelet may report the container as ready before it ends. That would be a crash, not a failed start.
		f := deploy(t, "crashing", "invalid", nil, map[string]any{"tcpSocket": map[string]any{"port": 8080}, "periodSeconds": 1})
		if a := send(t, "GET", w.url+f.path(), "", nil); a.status != 503 || !strings.Contains(a.body, "cannot start: CrashLoopBackOff (Error, exit code 1)") {
			t.Errorf("%d %s", a.status, a.body)
		}
		eventually(t, "an Event with the exit code", func() error {
			events, err := c.kubectl("", "-n", r.namespace, "get", "events", "-o", "jsonpath={.items[*].message}",
				"--field-selector", "reason=NotStarted,involvedObject.name="+f.name)
			if err == nil && !strings.Contains(events, "exit code 1") {
				err = fmt.Errorf("%q", events)
			}
			return err
		})
		c.k(t, "-n", r.namespace, "set", "env", "deployment/"+f.name, "START_AFTER=1s")
		eventually(t, "a response of the function", func() error {
			if a := send(t, "GET", w.url+f.path(), "", nil); a.status >= 500 {
				return fmt.Errorf("%d %s", a.status, a.body)
			}
			return nil
		})
	})
}
