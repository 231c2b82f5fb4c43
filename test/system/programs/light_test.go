package programs_test

import (
	"context"
	"os/exec"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

func streamlitCommand() []string {
	return []string{"sh", "-c", `exec "$@" --server.port "$PORT"`, "sh",
		programtest.File("bin/streamlit/bin/streamlit"), "run", testdata("streamlit_app.py"),
		"--server.address=127.0.0.1", "--server.headless=true", "--browser.gatherUsageStats=false"}
}

func TestStreamlitWorksWithOneSlot(t *testing.T) {
	useWithOneSlot(t, "streamlit-users.mjs", streamlitCommand()...)
}

func TestMCPWorksWithOneSlot(t *testing.T) {
	useWithOneSlot(t, "mcp-client.mjs", "node", testdata("mcp-server.mjs"))
}

func TestMCP2026WorksWithOneSlot(t *testing.T) {
	useWithOneSlot(t, "mcp2026-client.mjs", "node", testdata("mcp2026-server.mjs"))
}

var browserURL = regexp.MustCompile(`Browser +(http://\S+)`)

// useWithOneSlot runs a client script against a server with the settings of docs/guides/recipes.md. The script gets
// the URL for programs and the URL for browsers.
func useWithOneSlot(t *testing.T, client string, server ...string) {
	server = append([]string{"--"}, server...)
	t.Run("fwatchdog", func(t *testing.T) {
		port := strconv.Itoa(programtest.FreePort(t))
		cmd := exec.Command(programtest.BuildFwatchdog(t), append([]string{"-wrap", port}, server...)...)
		w := programtest.StartWatchdogBy(t, cmd, "max_inflight=1", "max_queue=20", "ready_queue=20", "light_requests=GET",
			"PORT="+port, "healthcheck_interval=0").Ready()
		runClient(t, client, w.URL, w.URL)
	})
	t.Run("weir", func(t *testing.T) {
		w := launchWeirRun(t, append([]string{"--max-inflight", "1", "--light-requests", "GET",
			"--start-timeout", "2m"}, server...)...)
		runClient(t, client, w.URL, browserURL.FindStringSubmatch(w.Log.String())[1])
	})
}

func runClient(t *testing.T, script string, urls ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "node", append([]string{testdata(script)}, urls...)...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGINT) } // lets it close the browser
	cmd.WaitDelay = 10 * time.Second
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func testdata(name string) string { return programtest.File("test/system/programs/testdata/" + name) }
