package containers_test

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

const (
	guide              = "docs/start/container.md"
	existingImageGuide = "docs/start/existing-image.md"
	podGuide           = "docs/start/pod.md"
)

// TestGuide runs the container guide, for a user who has no image of this project.
func TestGuide(t *testing.T) {
	useEmptyStore(t)
	app := filepath.Join(t.TempDir(), "app")
	script := strings.NewReplacer("docker ", "podman ", "../app", app).Replace(strings.Join(codeBlocks(t, guide, "sh"), ""))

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
		case words[0] == "echo":
			if got := output(t, cmd); got != "migrated" {
				t.Errorf("the one-off command printed %q, want migrated", got)
			}
		case words[0] == "curl":
			if got := output(t, cmd); got != "Hello" {
				t.Errorf("the page is %q, want Hello", got)
			}
			pages++
			if pages == 1 {
				checkBurst(t)
			}
		case strings.Contains(line, "--follow"): // until the message in its comment
			logs := programtest.Start(t, cmd)
			logs.WaitLog(strings.Split(line, `"`)[1])
			logs.Kill()
			slept = true
		case words[1] == "stop":
			output(t, cmd)
			wantExit(t, words[2], terminated)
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

// checkBurst sends the burst of podGuide to the slow page of the container, and expects the output that it shows.
func checkBurst(t *testing.T) {
	t.Helper()
	blocks := codeBlocks(t, podGuide, "sh")
	burst := blocks[slices.IndexFunc(blocks, func(block string) bool { return strings.HasPrefix(block, "seq 10 ") })]
	script := strings.Replace(burst, "kubectl wait", "read _ #", 1) // there is no pod
	cmd := exec.Command("sh", "-c", script)
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	shell := programtest.Start(t, cmd)
	shell.WaitLog(strings.Repeat("429\n", 8))
	input.Close()
	shell.Wait()
	if got, want := shell.FinalLog(), codeBlock(t, podGuide, "text"); got != want {
		t.Errorf("the burst printed:\n%swant:\n%s", got, want)
	}
}
