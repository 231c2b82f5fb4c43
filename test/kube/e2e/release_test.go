package e2e

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// password is the gateway's password in every release of the tests.
const password = "e2e-password"

// A release is an installation of weir by the chart.
type release struct {
	c         *cluster
	namespace string
	single    bool           // one instance of weir instead of two
	used      map[string]int // how often unused returned each name
	podLogs   *podLogs       // only for a release whose instances are killed
}

// count is the number of instances in the release.
func (r *release) count() int {
	if r.single {
		return 1
	}
	return 2
}

// An instance is one pod of weir in a release.
type instance struct {
	name, ip, node string
	url, metrics   string // http://IP:PORT
}

// sharedRelease is a release with two instances of weir for tests without special needs.
func sharedRelease(t *testing.T) *release {
	t.Helper()
	c := requireCluster(t)
	if c.shared == nil {
		c.shared = c.install(t, "e2e").share()
		return c.shared
	}
	c.shared.saveLogsOnFailure(t)
	return c.shared
}

// share keeps the release for later tests.
func (r *release) share() *release {
	r.c.sharedNamespaces = append(r.c.sharedNamespaces, r.namespace)
	return r
}

// install installs weir into a new namespace. values are arguments of --set.
func (c *cluster) install(t *testing.T, prefix string, values ...string) *release {
	t.Helper()
	r := &release{c: c, namespace: c.namespace(t, prefix)}
	r.saveLogsOnFailure(t)
	r.helm(t, "install", values...)
	r.instances(t, 2)
	return r
}

// helm installs or upgrades the release.
func (r *release) helm(t *testing.T, action string, values ...string) {
	t.Helper()
	args := []string{action, "weir", root + "/chart", "-n", r.namespace, "--wait", "--timeout", waitTimeout.String()}
	policy := "Never"
	if r.c.dir == "" {
		policy = "IfNotPresent"
	}
	for _, v := range append([]string{"image.repository=" + r.c.images + "weir", "image.tag=" + imageTag, "image.pullPolicy=" + policy,
		"auth.password=" + password, "resources.requests.cpu=10m"}, values...) {
		args = append(args, "--set", v)
	}
	r.c.helm(t, args...)
}

// instances waits until exactly n instances exist and are ready, and returns them.
func (r *release) instances(t *testing.T, n int) []instance {
	t.Helper()
	var all []instance
	eventually(t, fmt.Sprintf("%d instances", n), func() error {
		pods, err := r.c.pods(r.namespace, "app.kubernetes.io/name=weir")
		if err != nil {
			return err
		}
		all = nil
		for _, p := range pods {
			if p.Metadata.DeletionTimestamp == nil && p.ready() {
				all = append(all, instance{name: p.Metadata.Name, ip: p.Status.PodIP, node: p.Spec.NodeName})
			}
		}
		if len(all) != n || len(pods) != n {
			return fmt.Errorf("%d pods, %d ready", len(pods), len(all))
		}
		return nil
	})
	for i := range all {
		all[i].url, all[i].metrics = r.portURL(t, all[i].name, all[i].ip, 8080), r.portURL(t, all[i].name, all[i].ip, 8082)
	}
	return all
}

// portURL returns the URL of a pod's port. If the node is not on this machine, kubectl forwards
// a local port until the test ends.
func (r *release) portURL(t *testing.T, pod, ip string, port int) string {
	t.Helper()
	if r.c.dir != "" {
		return fmt.Sprintf("http://%s:%d", ip, port)
	}
	cmd := exec.Command(r.c.kubectlBin, "--kubeconfig", r.c.kubeconfig, "-n", r.namespace, "port-forward", "pod/"+pod, fmt.Sprintf(":%d", port))
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	line, _ := bufio.NewReader(out).ReadString('\n') // Forwarding from 127.0.0.1:PORT -> 8080
	_, address, ok := strings.Cut(line, "from ")
	address, _, _ = strings.Cut(address, " ")
	if !ok {
		t.Fatalf("kubectl port-forward %s: %q", pod, line)
	}
	return "http://" + address
}

// checkForPanics fails the test if an instance of weir exited with the exit code of a panic,
// and saves the logs of all instances of weir that were restarted.
func (r *release) checkForPanics(t *testing.T) {
	t.Helper()
	exitCodes, err := r.c.kubectl("", "-n", r.namespace, "get", "pods", "-l", "app.kubernetes.io/name=weir",
		"-o", `jsonpath={range .items[*]}{.metadata.name} {.status.containerStatuses[0].lastState.terminated.exitCode}{"\n"}{end}`)
	if err != nil {
		t.Log(err)
	}
	for line := range strings.Lines(exitCodes) {
		name, code, _ := strings.Cut(strings.TrimSpace(line), " ")
		if code == "" {
			continue
		}
		last, err := r.c.kubectl("", "-n", r.namespace, "logs", "--previous", name)
		if err != nil {
			t.Log(err)
		}
		r.c.saveForFailedTest(t, name+"-previous.log", last)
		if code == "2" {
			t.Errorf("%s ended with a panic: %s", name, last[max(0, strings.LastIndex(last, "panic:")):])
		}
	}
}

// saveLogsOnFailure saves the logs, Events and objects of the release if the
// test fails. It also fails the test if an instance of weir has reported a conflict.
func (r *release) saveLogsOnFailure(t *testing.T) {
	since := time.Now()
	t.Cleanup(func() {
		logs, err := r.c.kubectl("", "-n", r.namespace, "logs", "-l", "app.kubernetes.io/name=weir", "--prefix", "--tail=-1", "--since-time", since.UTC().Format(time.RFC3339))
		if err != nil {
			t.Log(err)
		}
		events, err := r.c.kubectl("", "-n", r.namespace, "get", "events", "--field-selector", "source=weir", "-o", "custom-columns=:.involvedObject.name,:.reason,:.message", "--no-headers")
		if err != nil {
			t.Log(err)
		}
		for line := range strings.Lines(logs + events) {
			if strings.Contains(strings.ToLower(line), "conflict") {
				t.Errorf("a conflict in a log or an Event: %s", line)
			}
		}
		r.checkForPanics(t)
		if !t.Failed() {
			return
		}
		r.c.saveForFailedTest(t, "weir.log", logs)
		for _, what := range []string{"pods", "events", "deployments", "statefulsets", "leases"} {
			text, err := r.c.kubectl("", "-n", r.namespace, "get", what, "-o", "yaml")
			if err == nil {
				r.c.saveForFailedTest(t, what+".yaml", text)
			}
		}
	})
}

// A functionSpec describes a Deployment that weir serves.
type functionSpec struct {
	Name                string
	Image               string // default: echo; echo-plain is the same without fwatchdog
	Replicas            int
	Annotations, Labels map[string]string // of the Deployment
	Env                 map[string]string // of the container
	Memory              string            // memory limit; default 128Mi
	Grace               int               // terminationGracePeriodSeconds; default 60, longer than a drain
	Patch               func(deployment map[string]any)
}

// deploy applies a function, and returns when every instance knows it.
func (r *release) deploy(t *testing.T, f functionSpec) *function {
	t.Helper()
	d := r.apply(t, f)
	for _, w := range r.instances(t, r.count()) {
		eventually(t, f.Name+" is known to "+w.name, func() error {
			_, err := w.status(f.Name)
			return err
		})
	}
	return d
}

// apply creates the Deployment and a Service of the same name, and deletes both when the test ends.
func (r *release) apply(t *testing.T, f functionSpec) *function {
	t.Helper()
	type m = map[string]any
	text, err := json.Marshal(m{"apiVersion": "v1", "kind": "List", "items": []m{
		f.manifest(r.c),
		{"apiVersion": "v1", "kind": "Service", "metadata": m{"name": f.Name},
			"spec": m{"selector": m{"app": f.Name}, "ports": []m{{"port": 8080}}}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	r.c.apply(t, r.namespace, string(text))
	t.Cleanup(func() {
		if _, err := r.c.kubectl("", "-n", r.namespace, "delete", "deployment,service", f.Name, "--ignore-not-found", "--wait=false"); err != nil {
			t.Log(err)
		}
	})
	return &function{r: r, name: f.Name}
}

// unused returns a name that no test has used yet, for tests that read logs and
// Events: these stay after a function is deleted.
func (r *release) unused(name string) string {
	if r.used == nil {
		r.used = map[string]int{}
	}
	if r.used[name]++; r.used[name] == 1 {
		return name
	}
	return fmt.Sprintf("%s-%d", name, r.used[name])
}

func (f functionSpec) manifest(c *cluster) map[string]any {
	type m = map[string]any
	if f.Image == "" {
		f.Image = "echo"
	}
	if f.Memory == "" {
		f.Memory = "128Mi"
	}
	if f.Grace == 0 {
		f.Grace = 60
	}
	env := []m{}
	for name, value := range f.Env {
		env = append(env, m{"name": name, "value": value})
	}
	policy := "Never"
	if c.dir == "" {
		policy = "IfNotPresent"
	}
	labels := m{"app": f.Name}
	container := m{
		"name": f.Name, "image": c.images + f.Image + ":" + imageTag, "imagePullPolicy": policy, "env": env,
		"ports":     []m{{"containerPort": 8080}},
		"resources": m{"requests": m{"cpu": "5m", "memory": "16Mi"}, "limits": m{"memory": f.Memory}},
		"securityContext": m{"runAsNonRoot": true, "readOnlyRootFilesystem": true, "allowPrivilegeEscalation": false,
			"capabilities": m{"drop": []string{"ALL"}}, "seccompProfile": m{"type": "RuntimeDefault"}},
		"volumeMounts": []m{{"name": "tmp", "mountPath": "/tmp"}},
	}
	d := m{
		"apiVersion": "apps/v1", "kind": "Deployment",
		"metadata": m{"name": f.Name, "labels": f.Labels, "annotations": f.Annotations},
		"spec": m{
			"replicas": f.Replicas, "selector": m{"matchLabels": labels},
			"template": m{
				"metadata": m{"labels": labels},
				"spec": m{"enableServiceLinks": false, "terminationGracePeriodSeconds": f.Grace,
					"containers": []m{container}, "volumes": []m{{"name": "tmp", "emptyDir": m{}}}},
			},
		},
	}
	if f.Patch != nil {
		f.Patch(d)
	}
	return d
}

// A function is a deployed functionSpec.
type function struct {
	r     *release
	name  string
	kind  string // default: deployment
	label string // of its pods, with the name as its value; default: app
}

// resource is the workload's resource in the API.
func (f *function) resource() string { return cmp.Or(f.kind, "deployment") + "s" }

// path is the URL path of the function.
func (f *function) path() string { return "/function/" + f.name }

func (f *function) pods() ([]pod, error) {
	return f.r.c.pods(f.r.namespace, cmp.Or(f.label, "app")+"="+f.name)
}

// replicas is spec.replicas of the workload.
func (f *function) replicas() (int, error) {
	var d struct{ Spec struct{ Replicas int } }
	err := f.r.c.get("/apis/apps/v1/namespaces/"+f.r.namespace+"/"+f.resource()+"/"+f.name, &d)
	return d.Spec.Replicas, err
}

// service is the URL of a Service.
func (r *release) service(t *testing.T, name string) string {
	t.Helper()
	var s struct{ Spec struct{ ClusterIP string } }
	if err := r.c.get("/api/v1/namespaces/"+r.namespace+"/services/"+name, &s); err != nil {
		t.Fatal(err)
	}
	return "http://" + s.Spec.ClusterIP + ":8080"
}

// endpoints is the number of the function's pods in all EndpointSlices.
func (f *function) endpoints(t *testing.T) (n int) {
	t.Helper()
	var list struct {
		Items []struct {
			Endpoints []struct{ TargetRef struct{ Name string } }
		}
	}
	if err := f.r.c.get("/apis/discovery.k8s.io/v1/namespaces/"+f.r.namespace+"/endpointslices", &list); err != nil {
		t.Fatal(err)
	}
	for _, slice := range list.Items {
		for _, e := range slice.Endpoints {
			if strings.HasPrefix(e.TargetRef.Name, f.name+"-") {
				n++
			}
		}
	}
	return n
}

// waitUntilZero waits until the function has no replicas and no pods, and every
// weir knows it.
func (f *function) waitUntilZero(t *testing.T) {
	t.Helper()
	eventually(t, f.name+" is at zero", func() error {
		n, err := f.replicas()
		if err != nil {
			return err
		}
		pods, err := f.pods()
		if err != nil {
			return err
		}
		if n != 0 || len(pods) != 0 {
			return fmt.Errorf("%d replicas, %d pods", n, len(pods))
		}
		return nil
	})
	for _, w := range f.r.instances(t, f.r.count()) {
		eventually(t, w.name+" knows that "+f.name+" is at zero", func() error {
			s, err := w.status(f.name)
			if err == nil && (s.NumberReady != 0 || s.NumberRequested != 0) {
				err = fmt.Errorf("%+v", s)
			}
			return err
		})
	}
}

// waitForReplicas waits until every instance reports n requested and n ready
// replicas.
func (f *function) waitForReplicas(t *testing.T, n int) {
	t.Helper()
	for _, w := range f.r.instances(t, f.r.count()) {
		eventually(t, fmt.Sprintf("%s sees %d pods of %s", w.name, n, f.name), func() error {
			s, err := w.status(f.name)
			if err == nil && (s.NumberReady != n || s.NumberRequested != n) {
				err = fmt.Errorf("%+v", s)
			}
			return err
		})
	}
}

// scale sets the replicas with kubectl.
func (f *function) scale(t *testing.T, n int) {
	t.Helper()
	f.r.c.k(t, "-n", f.r.namespace, "scale", "deployment", f.name, fmt.Sprintf("--replicas=%d", n))
}

// evict evicts a pod as kubectl drain does, and does not wait for its end.
func (r *release) evict(t *testing.T, pod string) {
	t.Helper()
	eviction := fmt.Sprintf(`{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": %q}}`, pod)
	if _, err := r.c.kubectl(eviction, "create", "--raw", "/api/v1/namespaces/"+r.namespace+"/pods/"+pod+"/eviction", "-f", "-"); err != nil {
		t.Fatal(err)
	}
}

// status is what an instance of weir reports about a function.
type status struct{ NumberReady, NumberRequested int }

var plainClient = &http.Client{Timeout: time.Minute}

func (w instance) status(name string) (s status, err error) {
	resp, err := plainClient.Get(w.url + "/status-function/" + name)
	if err != nil {
		return s, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return s, fmt.Errorf("status of %s: %s", name, resp.Status)
	}
	return s, json.NewDecoder(resp.Body).Decode(&s)
}

// A pod is the part of a Pod that the tests use.
type pod struct {
	Metadata struct {
		Name, Namespace, UID string
		Labels, Annotations  map[string]string
		CreationTimestamp    time.Time
		DeletionTimestamp    *time.Time
	}
	Spec   struct{ NodeName string }
	Status struct {
		Phase, PodIP string
		Conditions   []struct {
			Type, Status       string
			LastTransitionTime time.Time
		}
		ContainerStatuses []struct {
			Name         string
			Ready        bool
			RestartCount int
			State        struct {
				Running *struct{ StartedAt time.Time }
			}
		}
	}
}

func (p pod) ready() bool {
	for _, c := range p.Status.Conditions {
		if c.Type == "Ready" {
			return c.Status == "True"
		}
	}
	return false
}

// pods returns the pods with a label.
func (c *cluster) pods(namespace, label string) ([]pod, error) {
	var list struct{ Items []pod }
	err := c.get("/api/v1/namespaces/"+namespace+"/pods?labelSelector="+strings.ReplaceAll(label, "=", "%3D"), &list)
	return list.Items, err
}
