package main_test

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// runBackupCommands runs the commands in the guide's first block with a text, in p's home directory.
func (p *program) runBackupCommands(t *testing.T, text string) {
	t.Helper()
	var script strings.Builder
	for line := range strings.Lines(guideBlock(t, "backup.md", text)) {
		if command, ok := strings.CutPrefix(line, "$ "); ok {
			script.WriteString(command)
		}
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script.String())
	cmd.Dir, cmd.Env = p.Dir, []string{"HOME=" + p.Dir, "PATH=" + os.Getenv("PATH")}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s%v: %s", &script, err, out)
	}
}

//test:slow
func TestBackupGuideRestoresCallsResultsAndDeadLetters(t *testing.T) {
	t.Parallel()
	p := newProject(t)
	p.Write("project/stack.yaml", `functions:
  works: {fprocess: cat}
  fails: {fprocess: 'false', annotations: {weir/retry-attempts: 1}}
  paused: {fprocess: cat, annotations: {weir/stopped: true}}
`)
	start := func() {
		p.Launch().Ready()
		p.waitStore()
	}
	start()
	const key = "Idempotency-Key: order-1"
	done, dead, queued := p.submitAccepted("works", "done", key), p.submitAccepted("fails", "dead"), p.submitAccepted("paused", "queued")
	p.waitEnded(done)
	p.waitEnded(dead)
	p.stopGracefully()
	p.runBackupCommands(t, "tar -czf")

	// weir accepts another call, and then its store is damaged.
	start()
	later := p.submitAccepted("paused", "later")
	p.stopGracefully()
	streams, _ := filepath.Glob(filepath.Join(p.Dir, ".local/state/weir/up/*/jetstream"))
	if len(streams) != 1 || os.RemoveAll(streams[0]) != nil {
		t.Fatalf("the store is in %v", streams)
	}
	p.Launch().Ready()
	p.WaitLog("restore it from a backup")
	p.stopGracefully()

	p.runBackupCommands(t, "tar -xzf")
	p.Write("project/stack.yaml", "functions: {works: {fprocess: cat}, fails: {fprocess: cat}, paused: {fprocess: cat}}\n")
	start()
	p.get("/async-call/"+later).check(t, http.StatusNotFound)
	if again := p.submitAccepted("works", "done", key); again != done {
		t.Errorf("the Idempotency-Key of %s has led to the new call %s", done, again)
	}
	resend := p.request(http.MethodPost, "/system/dead-letters/"+dead, "")
	resend.check(t, http.StatusAccepted)
	resent := strings.TrimPrefix(resend.Header.Get("Location"), "/async-call/")
	for want, id := range map[string]string{"done": done, "queued": queued, "dead": resent} {
		if call := p.waitEnded(id); call.State != storage.StateSucceeded || string(call.Result.Body) != want {
			t.Errorf("got %+v, want the result %q", call, want)
		}
	}
}
