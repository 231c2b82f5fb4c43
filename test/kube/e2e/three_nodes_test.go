package e2e

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// firstNode has the control plane and the clients of the tests. Faults hit the other two.
const firstNode = "node"

var threeNodes = []string{firstNode, "node2", "node3"}

// newReleaseOnThreeNodes skips the test unless the cluster has three nodes. The release is not installed yet. It is
// removed with the test, so that its pods affect neither the scheduler nor a drain in the next one.
func newReleaseOnThreeNodes(t *testing.T, prefix string) *release {
	t.Helper()
	c := requireNode(t)
	if !slices.Equal(strings.Fields(c.k(t, "get", "nodes", "-o", "jsonpath={.items[*].metadata.name}")), threeNodes) {
		t.Skip("needs three nodes: run make e2e-nodes")
	}
	r := &release{c: c, namespace: c.namespace(t, prefix)}
	t.Cleanup(func() {
		c.k(t, "-n", r.namespace, "delete", "deployments,statefulsets,daemonsets", "--all")
		c.k(t, "-n", r.namespace, "delete", "pods", "--all", "--now")
		c.k(t, "delete", "namespace", r.namespace, "--wait=false")
	})
	r.podLogs = followPodLogs(c, r.namespace)
	r.saveAllLogsOnFailure(t)
	return r
}

// onlyOn cordons the other nodes while f runs. Unlike an affinity, this has no effect on later pods.
func (c *cluster) onlyOn(t *testing.T, nodes []string, f func()) {
	t.Helper()
	others := slices.DeleteFunc(slices.Clone(threeNodes), func(name string) bool { return slices.Contains(nodes, name) })
	c.k(t, append([]string{"cordon"}, others...)...)
	defer c.k(t, append([]string{"uncordon"}, others...)...)
	f()
}

// installOnWorkers installs an instance of weir on each of the two nodes that can fail.
func (r *release) installOnWorkers(t *testing.T, values ...string) (leader, follower instance) {
	t.Helper()
	r.c.onlyOn(t, threeNodes[1:], func() { r.helm(t, "install", values...) })
	leader, follower = r.leaderAndFollower(t)
	if leader.node == follower.node {
		t.Fatalf("both instances are on %s", leader.node)
	}
	return leader, follower
}

// probed is a function with one replica, at most highest, and a readiness probe of /_/ready.
func probed(name string, highest int, annotations map[string]string) functionSpec {
	all := map[string]string{"weir/function": "true", "weir/max": fmt.Sprint(highest)}
	maps.Copy(all, annotations)
	return functionSpec{Name: name, Replicas: 1, Annotations: all, Env: map[string]string{}, Patch: func(d map[string]any) {
		container(d)["readinessProbe"] = map[string]any{
			"httpGet": map[string]any{"path": "/_/ready", "port": 8080}, "periodSeconds": 2, "failureThreshold": 2, "timeoutSeconds": 5,
		}
	}}
}

// with returns the function with one more change of its manifest.
func (f functionSpec) with(patch func(d map[string]any)) functionSpec {
	before := f.Patch
	f.Patch = func(d map[string]any) { before(d); patch(d) }
	return f
}

// deployPlain deploys the functions' program as it would run without weir and fwatchdog.
func (r *release) deployPlain(t *testing.T, name string, replicas int) *function {
	t.Helper()
	type m = map[string]any
	f := r.apply(t, functionSpec{Name: name, Image: "echo-plain", Replicas: replicas, Patch: func(d m) {
		container(d)["readinessProbe"] = m{"httpGet": m{"path": "/ready", "port": 8080}, "periodSeconds": 2, "failureThreshold": 2, "timeoutSeconds": 5}
	}})
	f.waitForReadyPods(t, replicas)
	return f
}

// deployOn deploys functions with their first pods on a node, and returns them by name when these are ready.
func (r *release) deployOn(t *testing.T, node string, specs ...functionSpec) map[string]*function {
	t.Helper()
	all := map[string]*function{}
	r.c.onlyOn(t, []string{node}, func() {
		for _, spec := range specs {
			all[spec.Name] = r.deploy(t, spec)
		}
		for _, spec := range specs {
			all[spec.Name].waitForReadyPods(t, spec.Replicas)
		}
	})
	return all
}

// currentPods leaves out the pods that have been deleted, which stay on a silent node.
func (f *function) currentPods() ([]pod, error) {
	pods, err := f.pods()
	return slices.DeleteFunc(pods, func(p pod) bool { return p.Metadata.DeletionTimestamp != nil }), err
}

// waitForReadyPods waits until the function has n replicas and n pods, which are ready.
func (f *function) waitForReadyPods(t *testing.T, n int) (pods []pod) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s has %d ready pods and no others", f.name, n), func() (err error) {
		pods, err = f.currentPods()
		if err == nil && (len(pods) != n || slices.ContainsFunc(pods, func(p pod) bool { return !p.ready() })) {
			err = errors.New(describePods(pods))
		}
		return err
	})
	return pods
}

// waitForExtraPod waits until the function has its one pod on the silent node, and a ready one elsewhere.
func (f *function) waitForExtraPod(t *testing.T, silent string) (lost, extra pod) {
	t.Helper()
	eventually(t, f.name+" has one extra pod", func() error {
		pods, err := f.currentPods()
		if err != nil {
			return err
		}
		i := slices.IndexFunc(pods, func(p pod) bool { return p.Spec.NodeName == silent })
		if len(pods) != 2 || i < 0 || pods[1-i].Spec.NodeName == silent || !pods[1-i].ready() {
			return errors.New(describePods(pods))
		}
		lost, extra = pods[i], pods[1-i]
		return nil
	})
	return lost, extra
}

func describePods(pods []pod) string {
	text := fmt.Sprint(len(pods), " pods")
	for _, p := range pods {
		text += fmt.Sprintf("; %s on %q, ready: %v", p.Metadata.Name, p.Spec.NodeName, p.ready())
	}
	return text
}

// expectStatusNames waits until weir status calls the node silent.
func (f *function) expectStatusNames(t *testing.T, w instance, node string) {
	t.Helper()
	eventually(t, "the status of "+f.name+" names "+node, func() error {
		out, err := f.r.commandOutput(t.Context(), w, "status", f.name)
		if err == nil && (!strings.Contains(out, node) || !strings.Contains(out, "NodeSilent")) {
			err = errors.New(out)
		}
		return err
	})
}

// overloaded is the function for overload. It goes to zero soon after its last request.
func overloaded() functionSpec {
	f := probed("overloaded", 2, map[string]string{"weir/zero": "true", "weir/zero-after": "20s"})
	f.Env["max_inflight"] = "1"
	return f.with(func(d map[string]any) { podSpec(d)["nodeName"] = firstNode })
}

// overload keeps requests waiting in one instance until stop is called, which does not wait for them.
func (f *function) overload(t *testing.T, w instance) (stop func()) {
	t.Helper()
	l := startLoad(t, load{URLs: []string{w.url}, Clients: 10, Next: func(int64) request { return request{Path: f.path() + "?ms=1000"} }})
	eventually(t, f.name+" is scaled up", func() error {
		n, err := f.replicas()
		if err == nil && n < 2 {
			err = fmt.Errorf("%d replicas", n)
		}
		return err
	})
	return l.cancel
}

// expectZeroReplicas is waitUntilZero for a release that has lost an instance.
func (f *function) expectZeroReplicas(t *testing.T, w instance) {
	t.Helper()
	eventually(t, f.name+" is scaled to zero", func() error {
		n, err := f.replicas()
		if err == nil && n > 0 {
			s, _ := w.scaling(f.name)
			err = fmt.Errorf("%d replicas: %+v", n, s)
		}
		return err
	})
}

const (
	visitInterval = 500 * time.Millisecond
	visitTimeout  = 40 * time.Second
)

// visitors send requests at a fixed rate, each on a new connection, however long the earlier ones take.
type visitors struct {
	result *result
	stop   func() *result // waits for the responses

	mu     sync.Mutex
	served []visit
}

type visit struct{ sent, ended time.Time }

func startVisitors(t *testing.T, url string) *visitors {
	v := &visitors{result: &result{}}
	transport := &http.Transport{DisableKeepAlives: true}
	done := make(chan struct{})
	var all sync.WaitGroup
	all.Go(func() {
		for n, ticks := int64(0), time.Tick(visitInterval); ; n++ {
			all.Go(func() { v.visit(transport, url, n) })
			select {
			case <-ticks:
			case <-done:
				return
			}
		}
	})
	v.stop = sync.OnceValue(func() *result { close(done); all.Wait(); return v.result })
	t.Cleanup(func() { v.stop() })
	return v
}

func (v *visitors) visit(transport http.RoundTripper, url string, n int64) {
	one, sent := &result{Statuses: map[int]int{}, Pods: map[string]int{}, Started: map[string]time.Time{}}, time.Now()
	one.send(transport, url, n, request{}, visitTimeout)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.result.Done++
	v.result.Failures = append(v.result.Failures, one.Failures...)
	if one.OK > 0 {
		v.served = append(v.served, visit{sent, time.Now()})
	}
}

// servedSince returns the successful requests that were sent after a time, in the order of their responses.
func (v *visitors) servedSince(from time.Time) []visit {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(v.served), func(s visit) bool { return s.sent.Before(from) })
}

// waitForMore waits until n requests that are sent from now on have been served.
func (v *visitors) waitForMore(t *testing.T, n int) {
	t.Helper()
	from := time.Now()
	eventually(t, fmt.Sprintf("%d more requests are served", n), func() error {
		if served := len(v.servedSince(from)); served < n {
			return fmt.Errorf("only %d", served)
		}
		return nil
	})
}
