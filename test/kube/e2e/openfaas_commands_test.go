package e2e

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// functionStore is the answer of a function store for faas-cli store.
const functionStore = `{"version": "0.2.0", "functions": [
  {"name": "env", "title": "env", "images": {"x86_64": "weir/echo:e2e", "arm64": "weir/echo:e2e"}},
  {"name": "sleep", "title": "sleep", "images": {"x86_64": "weir/echo:e2e", "arm64": "weir/echo:e2e"}}
]}`

// commandRunner runs programs like a user of OpenFaaS.
type commandRunner struct {
	t    *testing.T
	home string
	// gateway and store are URLs.
	gateway, store string
}

func (c *commandRunner) run(stdin, name string, args ...string) string {
	c.t.Helper()
	path, err := program(name)
	if err != nil {
		c.t.Fatal(err)
	}
	cmd := exec.CommandContext(c.t.Context(), path, args...)
	cmd.Env = []string{"HOME=" + c.home, "OPENFAAS_CONFIG=" + c.home, "OPENFAAS_URL=" + c.gateway, "PATH=" + os.Getenv("PATH")}
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if err != nil {
		c.t.Fatalf("%s %v: %v\n%s", name, args, err, out)
	}
	return string(out)
}

// storeDeploy runs faas-cli store deploy.
func (c *commandRunner) storeDeploy(args ...string) {
	c.t.Helper()
	if out := c.run("", "faas-cli", append([]string{"store", "deploy", "--url", c.store}, args...)...); !strings.Contains(out, "Deployed. 202") {
		c.t.Fatalf("store deploy %v: %s", args, out)
	}
}

// load runs hey, and checks that all requests get the same status.
func (c *commandRunner) load(status int, args ...string) {
	c.t.Helper()
	out := c.run("", "hey", args...)
	_, codes, _ := strings.Cut(out, "Status code distribution:")
	if !strings.Contains(codes, fmt.Sprintf("[%d]", status)) || strings.Count(codes, "[") != 1 {
		c.t.Errorf("hey %v: want only %d\n%s", args, status, out)
	}
}

// TestOpenFaaSCommands runs the commands of OpenFaaS's articles about scaling from zero and about back
// pressure. Only OPENFAAS_URL and the store are different.
func TestOpenFaaSCommands(t *testing.T) {
	r := requireNode(t).installWithEmbeddedStore(t, "openfaas", "deploy.enabled=true")
	// The functions may run as any user, as with OpenFaaS.
	r.c.k(t, "label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce=baseline", "--overwrite")
	store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, functionStore) }))
	defer store.Close()
	weir := r.instances(t, 1)[0]
	c := &commandRunner{t, t.TempDir(), weir.url, store.URL}
	c.run(password, "faas-cli", "login", "--username", "admin", "--password-stdin")

	c.storeDeploy("env")
	useLocalImage(t, r, "env")
	r.c.k(t, "scale", "-n", r.namespace, "deploy/env", "--replicas=0")
	c.load(http.StatusOK, "-c", "300", "-z", "5s", weir.url+"/function/env")

	c.storeDeploy("sleep", "--name", "pause", "--env", "max_inflight=5", "--env", "sleep_duration=1s")
	useLocalImage(t, r, "pause")
	c.load(http.StatusAccepted, "-n", "30", "-c", "1", "-m", "POST", "-d", "", weir.url+"/async-function/pause")
	awaitSucceeded(t, r, weir, 30)

	// faas-cli, kubectl and a HorizontalPodAutoscaler change different things. None undoes those of
	// the others.
	r.c.k(t, "set", "resources", "-n", r.namespace, "deploy/pause", "--limits=memory=200Mi")
	c.storeDeploy("sleep", "--name", "pause", "--env", "max_inflight=5", "--env", "sleep_duration=500ms",
		"--label", "com.openfaas.scale.target=4", "--label", "com.openfaas.scale.type=capacity",
		"--label", "com.openfaas.scale.min=1", "--label", "com.openfaas.scale.max=20")
	c.load(http.StatusAccepted, "-n", "500", "-c", "10", "-m", "POST", "-d", "", weir.url+"/async-function/pause")
	awaitReplicas(t, r, "more than one replica", func(n string) bool { return n != "0" && n != "1" })
	awaitSucceeded(t, r, weir, 530)
	r.c.k(t, "autoscale", "-n", r.namespace, "deploy/pause", "--min=3", "--max=3", "--cpu-percent=80")
	awaitReplicas(t, r, "the replicas of the HorizontalPodAutoscaler", func(n string) bool { return n == "3" })
	check := func(want string) {
		t.Helper()
		got := r.c.k(t, "get", "-n", r.namespace, "deploy/pause", "-o",
			`jsonpath={.spec.replicas} {.spec.template.spec.containers[0].resources.limits.memory} {.spec.template.spec.containers[0].env[?(@.name=="max_inflight")].value}`)
		if got != want {
			t.Errorf("replicas, memory and max_inflight are %q, want %q", got, want)
		}
	}
	c.storeDeploy("sleep", "--name", "pause", "--env", "max_inflight=6", "--env", "sleep_duration=500ms")
	check("3 200Mi 6")
	r.c.k(t, "set", "resources", "-n", r.namespace, "deploy/pause", "--limits=memory=210Mi")
	check("3 210Mi 6")
	c.run("", "faas-cli", "remove", "pause")
	if left := r.c.k(t, "get", "-n", r.namespace, "deploy,service", "-l", "faas_function=pause", "-o", "name"); left != "" {
		t.Errorf("faas-cli remove leaves %s", left)
	}
}

func awaitSucceeded(t *testing.T, r *release, weir instance, n float64) {
	t.Helper()
	eventually(t, fmt.Sprintf("%v calls succeed", n), func() error {
		series := fmt.Sprintf(`function_name="pause.%s"`, r.namespace)
		if got := weir.metric(t, "queue_worker_messages_processed_total", series, `state="succeeded"`); got != n {
			return fmt.Errorf("%v have succeeded", got)
		}
		return nil
	})
}

func awaitReplicas(t *testing.T, r *release, what string, reached func(string) bool) {
	t.Helper()
	eventually(t, what, func() error {
		if n := r.c.k(t, "get", "-n", r.namespace, "deploy/pause", "-o", "jsonpath={.spec.replicas}"); !reached(n) {
			return errors.New(n + " replicas")
		}
		return nil
	})
}
