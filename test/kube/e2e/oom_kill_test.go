package e2e

import (
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The pod is ready again, and nothing but weir still says why its requests have failed.
func TestOOMKillIsNamedAfterTheRestart(t *testing.T) {
	r := requireNode(t).install(t, "e2e-oom", "dashboard.service=true")
	t.Cleanup(func() { r.c.helm(t, "uninstall", "weir", "-n", r.namespace) })
	spec := neverIdle("f", 1)
	spec.Memory, spec.Annotations["weir/zero"] = "96Mi", "false"
	f := r.deploy(t, spec)
	f.waitForReplicas(t, 1)
	instances := r.instances(t, 2)
	send(t, "POST", instances[0].url+f.path()+"/alloc?mb=300", "", nil)
	f.waitForRestarts(t, 1)
	f.waitForReplicas(t, 1)

	shows := func(what string, read func() ([]byte, error), wanted ...string) {
		eventually(t, what+" names the kill", func() error {
			text, err := read()
			for _, want := range wanted {
				if err != nil || !strings.Contains(string(text), want) {
					return fmt.Errorf("no %q in %s, %v", want, text, err)
				}
			}
			return nil
		})
	}
	remedy := []string{"OOMKilled", "memory limit", "max_inflight", "max_queue"}
	for _, w := range instances {
		status := func(args ...string) func() ([]byte, error) {
			return func() ([]byte, error) {
				cmd := exec.Command(filepath.Join(r.c.dir, programsDir, "weir"), append([]string{"status", "--url", w.url}, args...)...)
				cmd.Env = []string{"WEIR_PASSWORD=" + password}
				return cmd.CombinedOutput()
			}
		}
		shows("weir status", status(), "1/1", "OOM kill")
		shows("weir status f", status("f"), remedy...)
		shows("the dashboard", func() ([]byte, error) {
			req, _ := http.NewRequest(http.MethodGet, "http://"+w.ip+":8083/overview?details=f."+r.namespace, nil)
			req.SetBasicAuth("admin", password)
			req.Header.Set("X-Weir-Dashboard", "1")
			response, err := plainClient.Do(req)
			if err != nil {
				return nil, err
			}
			defer response.Body.Close()
			return io.ReadAll(response.Body)
		}, append(remedy, `"trouble":"Out of memory"`, `"label":"Out of memory","text":"Pod f-`)...)
	}
	shows("exactly one Event", func() ([]byte, error) {
		events, err := r.c.kubectl("", "-n", r.namespace, "get", "events", "--field-selector", "reason=OutOfMemory,involvedObject.name=f",
			"-o", "jsonpath=counts [{.items[*].count}] {.items[*].message}")
		return []byte(events), err
	}, append(remedy, "counts [1]")...)
}
