package containers_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestCompose runs the commands of examples/compose/README.md, for a user who has no image of this project.
func TestCompose(t *testing.T) {
	useEmptyStore(t)
	serveDockerAPI(t)
	t.Setenv("DOCKER_BUILDKIT", "0") // podman has none, even if this machine has buildx

	dir, pages, slept := programtest.File("."), 0, false
	for line := range strings.Lines(codeBlock(t, "examples/compose/README.md", "sh")) {
		t.Log(strings.TrimSpace(line))
		cmd := exec.Command("sh", "-c", strings.Replace(line, "docker compose", "docker-compose", 1))
		cmd.Dir = dir
		switch words := strings.Fields(line); {
		case words[0] == "cd":
			dir = filepath.Join(dir, words[1])
		case words[0] == "curl":
			if got := output(t, cmd); got != "<h1>Awake</h1>" {
				t.Errorf("the page is %q", got)
			}
			waitMetric(t, functionMetrics, `watchdog_handler_wakes_total{result="ok"}`, float64(pages), float64(pages))
			pages++
		case strings.Contains(line, "--follow"): // until the message in its comment
			logs := programtest.Start(t, cmd)
			logs.WaitLog(strings.Split(line, `"`)[1])
			logs.Kill()
			// Without systemd, podman runs no health check by itself.
			podman(t, "healthcheck", "run", podman(t, "ps", "--quiet"))
			waitMetric(t, functionMetrics, "watchdog_handler_sleeps_total", 1, 1)
			slept = true
		default:
			output(t, cmd)
		}
	}
	if pages != 2 || !slept {
		t.Errorf("the commands have fetched %d pages, want one before and one after the handler has slept", pages)
	}
	if left := podman(t, "ps", "--all", "--quiet"); left != "" {
		t.Errorf("containers remain: %s", left)
	}
}
