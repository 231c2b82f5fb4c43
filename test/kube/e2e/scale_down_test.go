package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
)

// Neither a full pod nor a pending one keeps idle pods, unless a request could be cut.
func TestIdlePodsGo(t *testing.T) {
	requireNode(t)
	r := sharedRelease(t)
	together(t, map[string]func(*testing.T){
		"full": func(t *testing.T) { testFullPodFinishesItsJob(t, r) },
		"short-grace": func(t *testing.T) {
			testFullPodIsKept(t, r, "short-grace", "10m", "terminationGracePeriodSeconds to at least 605")
		},
		"unlimited": func(t *testing.T) { testFullPodIsKept(t, r, "unlimited", "0", "set exec_timeout") },
		"recipe":    func(t *testing.T) { testQueueKeepsFullPodReady(t, r) },
		"pending":   func(t *testing.T) { testPendingPodsGo(t, r) },
	})
}

func testFullPodFinishesItsJob(t *testing.T, r *release) {
	spec := threeWorkers("long-job", "10m")
	spec.Grace = 630
	f := r.deploy(t, spec)
	finish := f.startJob(t)
	full := f.waitForFullPod(t)
	f.lowerMinimum(t)
	eventually(t, "the full pod is deleted, and has only its job left", func() error {
		logs, err := r.c.kubectl("", "-n", r.namespace, "logs", full)
		if err == nil && !strings.Contains(logs, "draining: 1 requests") {
			err = fmt.Errorf("its log: %s", logs)
		}
		return err
	})
	f.waitForAtMostPods(t, 2)
	finish()
}

func testFullPodIsKept(t *testing.T, r *release, name, execTimeout, remedy string) {
	f := r.deploy(t, threeWorkers(name, execTimeout))
	finish := f.startJob(t)
	f.waitForFullPod(t)
	f.lowerMinimum(t)
	w := r.instances(t, 2)[0]
	eventually(t, "the status names the remedy", func() error {
		s, err := w.scaling(name)
		if err == nil && (s.Reason != "unready" || s.Started != 3 || !strings.Contains(s.Why, remedy)) {
			err = fmt.Errorf("%+v", s)
		}
		return err
	})
	finish()
	f.waitForAtMostPods(t, 2)
}

func testQueueKeepsFullPodReady(t *testing.T, r *release) {
	spec := threeWorkers("recipe", "0")
	spec.Env["max_queue"], spec.Env["ready_queue"] = "20", "20"
	f := r.deploy(t, spec)
	finish := f.startJob(t)
	f.lowerMinimum(t)
	f.waitForAtMostPods(t, 2)
	finish()
}

func testPendingPodsGo(t *testing.T, r *release) {
	node := strings.TrimSpace(r.c.k(t, "get", "nodes", "-o", "name"))
	setGPUs := func(n string) {
		r.c.k(t, "patch", node, "--subresource=status", "--type=merge", "-p",
			fmt.Sprintf(`{"status":{"capacity":{"example.com/gpu":%s},"allocatable":{"example.com/gpu":%[1]s}}}`, n))
	}
	setGPUs(`"2"`)
	defer setGPUs("null")
	spec := threeWorkers("gpu", "0")
	spec.Patch = func(d map[string]any) {
		container(d)["resources"].(map[string]any)["limits"].(map[string]any)["example.com/gpu"] = 1
	}
	f := r.deploy(t, spec)
	w := r.instances(t, 2)[0]
	eventually(t, "two of three pods run", func() error {
		s, err := w.status(f.name)
		if err == nil && s != (status{NumberReady: 2, NumberRequested: 3}) {
			err = fmt.Errorf("%+v", s)
		}
		return err
	})
	f.lowerMinimum(t)
	f.waitForAtMostPods(t, 1)
}

// threeWorkers has three pods with one slot each. Its minimum takes the place of a burst, whose panic mode would last a minute.
func threeWorkers(name, execTimeout string) functionSpec {
	return functionSpec{
		Name: name, Replicas: 3, Env: map[string]string{"max_inflight": "1", "exec_timeout": execTimeout},
		// On a busy machine, pods start slowly, and would stay longer for that.
		Annotations: map[string]string{"weir/function": "true", "weir/min": "3", "weir/down-window": "0"},
		Patch: func(d map[string]any) {
			container(d)["readinessProbe"] = map[string]any{
				"httpGet":       map[string]any{"path": "/_/ready", "port": 8080},
				"periodSeconds": 2, "timeoutSeconds": 10, "failureThreshold": 2,
			}
		},
	}
}

func (f *function) lowerMinimum(t *testing.T) {
	t.Helper()
	f.r.c.k(t, "-n", f.r.namespace, "annotate", "deployment", f.name, "weir/min-")
}

// startJob sends a request through weir once all pods are ready. It runs until finish, which expects it to succeed.
func (f *function) startJob(t *testing.T) (finish func()) {
	t.Helper()
	f.r.c.k(t, "-n", f.r.namespace, "rollout", "status", "deployment", f.name, "--timeout", waitTimeout.String())
	began, end := make(chan struct{}), make(chan struct{})
	begin := sync.OnceFunc(func() { close(began) })
	recorder := startCallRecorder(t, f.r.c, func(int, int) int {
		begin()
		select {
		case <-end:
		case <-t.Context().Done():
		}
		return http.StatusOK
	})
	job := startLoad(t, load{URLs: urls(f.r.instances(t, 2)), Clients: 1, N: 1, Timeout: 3 * waitTimeout, Next: func(int64) request {
		return request{Path: f.path() + "?report=" + recorder.url + "/0", Body: []byte("job")}
	}})
	select {
	case <-began:
	case <-job.done:
		t.Fatalf("the job did not begin: %v", job.wait().Failures)
	}
	return func() {
		close(end)
		job.wait().expectNoFailures(t, "the long job")
	}
}

func (f *function) waitForFullPod(t *testing.T) (name string) {
	t.Helper()
	eventually(t, "the full pod is not ready", func() error {
		pods, err := f.pods()
		if err != nil {
			return err
		}
		if pods = slices.DeleteFunc(pods, pod.ready); len(pods) != 1 {
			return fmt.Errorf("%d pods are not ready", len(pods))
		}
		name = pods[0].Metadata.Name
		return nil
	})
	return name
}

// waitForAtMostPods counts terminating pods too.
func (f *function) waitForAtMostPods(t *testing.T, n int) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s has at most %d pods", f.name, n), func() error {
		pods, err := f.pods()
		if err == nil && len(pods) > n {
			err = fmt.Errorf("%d pods", len(pods))
		}
		return err
	})
}
