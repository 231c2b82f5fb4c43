package e2e

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// All requests go through the instance that does not lead, so the leader learns of the sick pod only from its report.
func TestSickPodIsAvoidedAndDeletedFirst(t *testing.T) {
	requireNode(t)
	r := sharedRelease(t)
	f := r.deploy(t, functionSpec{
		Name: "sick", Replicas: 3, Env: map[string]string{"max_inflight": "4"},
		Annotations: map[string]string{"weir/function": "true", "weir/min": "3", "weir/max": "4", "weir/down-window": "0"},
	})
	f.waitForReplicas(t, 3)
	instances := r.instances(t, 2)
	var follower instance
	eventually(t, "an instance leads", func() error {
		i := slices.IndexFunc(instances, func(w instance) bool { return w.scrape(t)["weir_leading"] == 1 })
		if i < 0 {
			return fmt.Errorf("none of %v", instances)
		}
		follower = instances[1-i]
		return nil
	})
	pods, err := f.pods()
	if err != nil {
		t.Fatal(err)
	}
	sick := pods[0].Metadata.Name
	send(t, http.MethodPost, "http://"+pods[0].Status.PodIP+":8080/sicken", "", nil)

	clients := load{URLs: []string{follower.url}, Clients: 4, Pause: 20 * time.Millisecond,
		Next: func(int64) request { return request{Path: f.path() + "?ms=50"} }}
	running := startLoad(t, clients)
	f.waitForReplicas(t, 4)
	shows := func(what string, read func() (string, error), wanted ...string) {
		eventually(t, what+" names the pod", func() error {
			text, err := read()
			if err != nil || slices.ContainsFunc(wanted, func(want string) bool { return !strings.Contains(text, want) }) {
				return fmt.Errorf("want %q in %s, %v", wanted, text, err)
			}
			t.Logf("%s: %s", what, text)
			return nil
		})
	}
	shows("weir status", func() (string, error) {
		cmd := exec.Command(filepath.Join(r.c.dir, programsDir, "weir"), "status", "--url", follower.url, f.name)
		cmd.Env = []string{"WEIR_PASSWORD=" + password}
		text, err := cmd.CombinedOutput()
		return string(text), err
	}, "avoids "+sick, "delete the pod")
	shows("an Event", func() (string, error) {
		return r.c.kubectl("", "-n", r.namespace, "get", "events", "--field-selector", "reason=ReplicaAvoided", "-o", "jsonpath={.items[*].message}")
	}, sick, "delete the pod")
	if n := follower.metric(t, "weir_avoided_replicas", f.name); n != 1 {
		t.Errorf("weir_avoided_replicas is %v", n)
	}
	running.stop()
	clients.N = 400
	if got := startLoad(t, clients).wait(); len(got.Failures) > clients.N/50 {
		t.Errorf("%d of %d requests have failed", len(got.Failures), clients.N)
	}

	// Without its deletion cost, Kubernetes would delete the newest pod.
	r.c.k(t, "-n", r.namespace, "annotate", "--overwrite", "deployment", f.name, "weir/min=2", "weir/max=3")
	eventually(t, "the sick pod is deleted", func() error {
		pods, err := f.pods()
		if err == nil && slices.ContainsFunc(pods, func(p pod) bool { return p.Metadata.Name == sick && p.Metadata.DeletionTimestamp == nil }) {
			err = fmt.Errorf("it is one of %d pods", len(pods))
		}
		return err
	})
	startLoad(t, clients).wait().expectNoFailures(t, "without the sick pod")
}
