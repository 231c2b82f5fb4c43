package programs_test

import (
	"strings"
	"testing"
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
