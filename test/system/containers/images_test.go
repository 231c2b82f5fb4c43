package containers_test

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// The ports that the tests publish. They have a network of their own.
const (
	function, functionMetrics = "http://127.0.0.1:8080", "http://127.0.0.1:8081/metrics"
	weir, weirMetrics         = "http://127.0.0.1:9080", "http://127.0.0.1:9082/metrics"
)

func TestImages(t *testing.T) {
	useEmptyStore(t)
	run(t, "make", "image", "image-weir")
	for _, image := range []string{"ghcr.io/weir-run/fwatchdog", "ghcr.io/weir-run/weir"} {
		out, err := exec.Command("podman", "run", "--rm", "--pull=never", image, "-version").CombinedOutput()
		if err != nil || !strings.Contains(string(out), programtest.Version) {
			t.Errorf("the version of %s is %q, %v", image, out, err)
		}
	}
	context := t.TempDir()
	if err := os.CopyFS(context, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(context, "Dockerfile"), codeBlock(t, "docs/start/container.md", "dockerfile"))
	podman(t, "build", "--pull-never", "--tag=localhost/function", context)

	t.Run("function", testFunction)
	t.Run("weir", testWeir)
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func startFunction(t *testing.T) (id string) {
	t.Helper()
	id = startContainer(t, "--env=max_inflight=2", "--memory=128m", "--tmpfs=/tmp",
		"--publish=127.0.0.1:8080-8081:8080-8081", "localhost/function")
	waitStatus(t, function+"/_/ready", 200)
	return id
}

// hold keeps a request in the handler, which waits for the end of its body until release is called.
func hold(t *testing.T, url string) (release func()) {
	first := strings.Repeat("x", 2<<20) // weir forwards a short body only when it is complete
	body, rest := io.Pipe()
	t.Cleanup(func() { rest.Close() })
	r, _ := http.NewRequest("POST", url, io.MultiReader(strings.NewReader(first), body))
	r.ContentLength = int64(len(first) + 1)
	done := make(chan response, 1)
	go func() { done <- read(client.Do(r)) }()
	return func() {
		t.Helper()
		io.WriteString(rest, "y")
		rest.Close()
		wantBody(t, <-done, first+"y")
	}
}

const pid1 = "fwatchdog -wrap 3000 -- python /home/app/index.py"

// An image that has copied fwatchdog limits its requests, reports that, and stops without losing one.
func testFunction(t *testing.T) {
	id := startFunction(t)
	wantBody(t, get(function), pid1)
	podman(t, "exec", id, "fwatchdog", "-run-healthcheck")
	// Both programs use 10 to 60 of the container's 128 MiB, which is far less of the machine.
	waitMetric(t, functionMetrics, `watchdog_resource_usage_ratio{resource="memory"}`, 0.04, 0.5)

	waitMetric(t, functionMetrics, "http_requests_in_flight", 0, 0)
	first, second := hold(t, function), hold(t, function)
	waitMetric(t, functionMetrics, "http_requests_in_flight", 2, 2)
	if r := get(function); r.status != 429 || r.header.Get("Retry-After") == "" {
		t.Errorf("a third request: %+v; want 429 with Retry-After", r)
	}
	waitMetric(t, functionMetrics, `watchdog_rejected_total{reason="inflight"}`, 1, 1)
	waitStatus(t, function+"/_/ready", 429)
	waitStatus(t, function+"/_/health", 200)
	first()
	waitStatus(t, function+"/_/ready", 200)
	wantBody(t, get(function), pid1)

	podman(t, "kill", "--signal=TERM", id)
	waitStatus(t, function+"/_/ready", 0) // the listener is closed
	second()
	wantExit(t, id, terminated)
}

// weir's image forwards requests to another container, and stops without losing one.
func testWeir(t *testing.T) {
	address := podman(t, "inspect", "--format={{.NetworkSettings.IPAddress}}", startFunction(t))
	stack := filepath.Join(t.TempDir(), "stack.yaml")
	writeFile(t, stack, "functions:\n  app: {url: http://"+address+":8080}\n")
	id := startContainer(t, "--memory=512m", "--volume="+stack+":/stack.yaml:ro", "--tmpfs=/tmp",
		// Without Kubernetes, weir needs fwatchdog, which is not in its image.
		"--mount=type=image,source=ghcr.io/weir-run/fwatchdog,destination=/watchdog", "--env=WEIR_FWATCHDOG=/watchdog/fwatchdog",
		"--env=WEIR_PROVIDER=local", "--env=WEIR_STACK=/stack.yaml", "--env=WEIR_DATA_DIR=/tmp/data",
		"--env=WEIR_LISTEN=:8080", "--env=WEIR_METRICS_LISTEN=:8082",
		"--publish=127.0.0.1:9080:8080", "--publish=127.0.0.1:9082:8082", "ghcr.io/weir-run/weir")
	waitStatus(t, weir+"/healthz", 200)
	wantBody(t, get(weir+"/function/app"), pid1)
	if r := read(client.Post(weir+"/async-function/app", "", strings.NewReader("later"))); r.status != 202 {
		t.Errorf("an asynchronous call: %+v; want 202", r)
	}
	waitMetric(t, functionMetrics, `http_requests_total{code="200",method="post"}`, 1, 1)
	waitStatus(t, weirMetrics, 200)

	waitMetric(t, functionMetrics, "http_requests_in_flight", 0, 0)
	release := hold(t, weir+"/function/app")
	waitMetric(t, functionMetrics, "http_requests_in_flight", 1, 1)
	podman(t, "kill", "--signal=TERM", id)
	waitStatus(t, weir+"/healthz", 0) // the listener is closed
	release()
	wantExit(t, id, 0)
}
