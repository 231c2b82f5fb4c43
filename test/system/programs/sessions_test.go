package programs_test

import (
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

func TestSessionsOutlastScaling(t *testing.T) {
	t.Parallel()
	for name, server := range map[string][]string{
		"mcp":       {"node", testdata("sessions-server.mjs")},
		"socket.io": {"node", testdata("sessions-server.mjs")},
		"streamlit": streamlitCommand(),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			flags := strings.Fields("--sessions 5s --max-replicas 2 --label weir/target=4 --label weir/down-window=0 --start-timeout 2m --")
			w := launchWeirRun(t, append(flags, server...)...)
			runClient(t, "sessions-users.mjs", name, w.URL, browserURL.FindStringSubmatch(w.Log.String())[1])
		})
	}
}

func TestMCP2026StaysWithOneReplica(t *testing.T) {
	t.Parallel()
	flags := strings.Fields("--sessions 1m --max-replicas 2 --label weir/min=2 --max-inflight 1 --light-requests GET --start-timeout 2m --")
	w := launchWeirRun(t, append(flags, "node", testdata("mcp2026-server.mjs"))...)
	shell(t, "curl -sS "+w.URL) // wakes the function
	programtest.Eventually(t, "two replicas are ready", func() bool {
		return strings.Contains(shell(t, "curl -fsS "+strings.Replace(w.URL, "/function/", "/status-function/", 1)), `"NumberReady":2`)
	})
	runClient(t, "mcp2026-client.mjs", w.URL)
}
