package containers_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

const guide = "docs/start/container.md"

// TestGuide runs the commands of the container guide, for a user who has no image of this project.
func TestGuide(t *testing.T) {
	useEmptyStore(t)
	app := filepath.Join(t.TempDir(), "app")
	script := strings.NewReplacer("docker ", "podman ", "../app", app, burst(t), "burst\n").Replace(strings.Join(codeBlocks(t, guide, "sh"), ""))

	dir, pages, slept := programtest.File("."), 0, false
	for line := range strings.Lines(script) {
		t.Log(strings.TrimSpace(line))
		cmd := exec.Command("sh", "-c", line)
		cmd.Dir = dir
		switch words := strings.Fields(line); {
		case words[0] == "cd":
			dir = words[1]
			writeFile(t, filepath.Join(dir, "index.py"), codeBlock(t, guide, "python"))
			writeFile(t, filepath.Join(dir, "Dockerfile"), codeBlock(t, guide, "dockerfile"))
		case words[0] == "burst":
			checkBurst(t)
		case words[0] == "echo":
			if got := output(t, cmd); got != "migrated" {
				t.Errorf("the one-off command printed %q, want migrated", got)
			}
		case words[0] == "curl":
			if got := output(t, cmd); got != "Hello" {
				t.Errorf("the page is %q, want Hello", got)
			}
			pages++
		case strings.Contains(line, "--follow"): // until the message in its comment
			logs := programtest.Start(t, cmd)
			logs.WaitLog(strings.Split(line, `"`)[1])
			logs.Kill()
			slept = true
		case words[1] == "stop":
			output(t, cmd)
			wantExit(t, words[2])
		default:
			output(t, cmd)
		}
	}
	if pages != 3 || !slept {
		t.Errorf("the commands have fetched %d pages, want two before and one after the handler has slept", pages)
	}
	if left := podman(t, "ps", "--all", "--quiet"); left != "" {
		t.Errorf("containers remain: %s", left)
	}
}

// burst returns the commands of the guide that send a burst. They must run in one shell.
func burst(t *testing.T) string { return codeBlocks(t, guide, "sh")[2] }

// checkBurst runs them, and expects the output that the README shows.
func checkBurst(t *testing.T) {
	t.Helper()
	// On a busy machine, the rejections can take longer than the guide's pause.
	script := strings.Replace(burst(t), "sleep 1\n", "read _\n", 1)
	cmd := exec.Command("sh", "-c", script)
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	shell := programtest.Start(t, cmd)
	shell.WaitLog(strings.Repeat("429\n", 8))
	input.Close()
	shell.Wait()
	if got, want := shell.FinalLog(), codeBlock(t, "README.md", "text"); got != want {
		t.Errorf("the burst printed:\n%swant:\n%s", got, want)
	}
}
