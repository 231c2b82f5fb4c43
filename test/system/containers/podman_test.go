// Package containers_test runs the images, the container guide and examples/compose with podman, as their pages say. It needs
// the environment of run.sh: make test-containers.
package containers_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// useEmptyStore removes all images, and adds stand-ins for the two that users pull from Docker Hub: Python
// and Go. Both have Debian's Python; builds get the toolchain and caches of this machine as mounts.
func useEmptyStore(t *testing.T) {
	t.Helper()
	base := os.Getenv("CONTAINERS_BASE")
	if base == "" {
		t.Skip("needs podman and root: make test-containers")
	}
	podman(t, "rmi", "--all", "--force")
	podman(t, "import", "--change", "ENV PATH=/usr/local/go/bin:/usr/bin", base, "docker.io/library/python:3.13-slim")
	podman(t, "import", "--change", "ENV PATH=/usr/local/go/bin:/usr/bin", "--change", "ENV GOMODCACHE=/modules",
		"--change", "ENV GOCACHE=/cache", base, "localhost/go")

	dirs := strings.Split(run(t, "go", "env", "GOROOT", "GOMODCACHE", "GOCACHE"), "\n")
	// make reads these.
	t.Setenv("ENGINE", "podman")
	t.Setenv("GO_IMAGE", "localhost/go")
	t.Setenv("IMAGE_FLAGS", fmt.Sprintf("--pull-never --build-arg GOPROXY=off -v '%s:/usr/local/go:ro' -v '%s:/modules:ro' -v '%s:/cache'", dirs[0], dirs[1], dirs[2]))
	t.Setenv("VERSION", programtest.Version)
}

// run returns the standard output of a program that it runs in the root of the checkout.
func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir = programtest.File(".")
	return output(t, cmd)
}

func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", cmd, err, programtest.Clip(string(out)), programtest.Clip(stderr.String()))
	}
	return strings.TrimSpace(string(out))
}

func podman(t *testing.T, args ...string) string {
	t.Helper()
	return run(t, "podman", args...)
}

// startContainer starts a container with the restrictions that the chart gives a pod.
// args are further flags, and the image.
func startContainer(t *testing.T, args ...string) (id string) {
	t.Helper()
	id = podman(t, append([]string{"run", "--detach", "--pull=never", "--cap-drop=all", "--security-opt=no-new-privileges",
		"--read-only", "--read-only-tmpfs=false"}, args...)...)
	t.Cleanup(func() {
		if t.Failed() {
			log, _ := exec.Command("podman", "logs", id).CombinedOutput()
			t.Logf("log of the container:\n%s", programtest.Clip(string(log)))
		}
		podman(t, "rm", "--force", "--time=0", id)
	})
	return id
}

// serveDockerAPI lets Docker's clients use podman until the end of the test.
func serveDockerAPI(t *testing.T) {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "api")
	programtest.Start(t, exec.Command("podman", "system", "service", "--time=0", "unix://"+socket))
	programtest.WaitFor(t, "podman listens", func() error { _, err := os.Stat(socket); return err })
	t.Setenv("DOCKER_HOST", "unix://"+socket)
	t.Setenv("DOCKER_CONFIG", t.TempDir())
}

// terminated is the exit code of a server that does not handle SIGTERM, and of fwatchdog -wrap before it.
const terminated = 143

// wantExit waits until a container has exited with a code.
func wantExit(t *testing.T, id string, want int) {
	t.Helper()
	programtest.Eventually(t, "the container exits", func() bool { return podman(t, "inspect", "--format={{.State.Running}}", id) == "false" })
	if code := podman(t, "wait", id); code != strconv.Itoa(want) {
		t.Errorf("exit code %s, want %d", code, want)
	}
}

// codeBlock returns the first block of a page in a language.
func codeBlock(t *testing.T, page, language string) string {
	t.Helper()
	return codeBlocks(t, page, language)[0]
}

// codeBlocks returns all blocks of a page in a language. There is at least one.
func codeBlocks(t *testing.T, page, language string) []string {
	t.Helper()
	return blocksIn(t, readPage(t, page), language)
}

func readPage(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(programtest.File(page))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// blocksIn is codeBlocks for a part of a page.
func blocksIn(t *testing.T, text, language string) (blocks []string) {
	t.Helper()
	for _, found := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(text, -1) {
		blocks = append(blocks, found[1])
	}
	if blocks == nil {
		t.Fatalf("no block of %s in %.40q", language, text)
	}
	return blocks
}

var client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: programtest.WaitTimeout}

// response has the status 0 and the error as its body if the request has failed.
type response struct {
	status int
	header http.Header
	body   string
}

func read(r *http.Response, err error) response {
	if err != nil {
		return response{body: err.Error()}
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return response{body: err.Error()}
	}
	return response{r.StatusCode, r.Header, string(body)}
}

func get(url string) response { return read(client.Get(url)) }

func wantBody(t *testing.T, r response, body string) {
	t.Helper()
	if r.status != 200 || r.body != body {
		t.Errorf("%d %.100q, want 200 %.100q", r.status, r.body, body)
	}
}

func waitStatus(t *testing.T, url string, status int) {
	t.Helper()
	programtest.WaitFor(t, fmt.Sprintf("%s returns %d", url, status), func() error {
		if r := get(url); r.status != status {
			return fmt.Errorf("%d %q", r.status, r.body)
		}
		return nil
	})
}

// waitMetric waits until a metric, which is named with its labels, is between low and high.
func waitMetric(t *testing.T, url, name string, low, high float64) {
	t.Helper()
	programtest.WaitFor(t, fmt.Sprintf("%s is %v to %v", name, low, high), func() error {
		_, rest, _ := strings.Cut(get(url).body, "\n"+name+" ")
		text, _, _ := strings.Cut(rest, "\n")
		if value, err := strconv.ParseFloat(text, 64); err != nil || value < low || value > high {
			return fmt.Errorf("it is %q", text)
		}
		return nil
	})
}
