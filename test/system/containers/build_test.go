package containers_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

const registry = "127.0.0.1:5005"

func startRegistry(t *testing.T) {
	t.Helper()
	config := filepath.Join(t.TempDir(), "config.yml")
	writeFile(t, config, "version: 0.1\nlog: {level: error, accesslog: {disabled: true}}\nhttp: {addr: '"+registry+"'}\n"+
		"storage: {filesystem: {rootdirectory: '"+t.TempDir()+"'}}\n")
	programtest.Start(t, exec.Command("docker-registry", "serve", config))
	waitStatus(t, "http://"+registry+"/v2/", 200)
}

var generatedImage = regexp.MustCompile(`image: (\S+@sha256:\S+)`)

// With each engine, weir new, weir build --push and weir generate lead to an image that runs the present code. They need no
// image of fwatchdog.
func TestBuildAndPush(t *testing.T) {
	for _, engine := range []string{"podman", "buildah"} {
		t.Run(engine, func(t *testing.T) {
			useEmptyStore(t)
			startRegistry(t)
			t.Setenv("WEIR_FWATCHDOG", programtest.BuildFwatchdog(t))
			project := t.TempDir()
			runWeir := func(args ...string) string {
				t.Helper()
				cmd := exec.Command(programtest.BuildWeir(t), args...)
				cmd.Dir = project
				return output(t, cmd)
			}
			deploy := func() (image string) {
				t.Helper()
				runWeir("build", "--push", "--engine", engine, "--build-arg", "BASE_IMAGE=docker.io/library/python:3.13-slim")
				found := generatedImage.FindStringSubmatch(runWeir("generate"))
				if found == nil {
					t.Fatal("weir generate names no digest")
				}
				return found[1]
			}
			runWeir("new", "hello", "--lang", "bash-streaming", "--prefix", registry)
			first := deploy()
			useEmptyStore(t) // as on another machine
			if again := deploy(); again != first {
				t.Errorf("without an edit, %s became %s", first, again)
			}
			handler := filepath.Join(project, "hello/handler.sh")
			if err := os.WriteFile(handler, []byte("echo edited >~/file && cat ~/file"), 0o600); err != nil {
				t.Fatal(err)
			}
			edited := deploy()
			podman(t, "rmi", "--all", "--force")
			podman(t, "pull", "--tls-verify=false", edited)
			startContainer(t, "--tmpfs=/tmp", "--publish=127.0.0.1:8080:8080", strings.Replace(edited, ":latest", "", 1))
			waitStatus(t, function+"/_/ready", 200)
			wantBody(t, get(function), "edited\n")
		})
	}
}
