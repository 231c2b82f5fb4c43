package programtest

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

// Watchdog is a running fwatchdog.
type Watchdog struct {
	*Program
	Port, MetricsPort int
	// Addr is host:port. URL has no slash at the end. MetricsURL is the URL of /metrics.
	Addr, URL, MetricsURL string
	// Dir is its TMPDIR, which contains the lock file.
	Dir string
}

// StartWatchdog starts fwatchdog, and returns before it is ready. The environment contains
// PATH, a TMPDIR, free ports and env. If a name occurs several times, the last value applies;
// an empty value removes the variable.
func StartWatchdog(t testing.TB, env ...string) *Watchdog {
	t.Helper()
	return StartWatchdogBy(t, exec.Command(BuildFwatchdog(t)), env...)
}

// StartWatchdogBy is StartWatchdog for another command that starts fwatchdog.
func StartWatchdogBy(t testing.TB, cmd *exec.Cmd, env ...string) *Watchdog {
	t.Helper()
	w := &Watchdog{Dir: t.TempDir()}
	cmd.Env = lastWins(append([]string{
		"PATH=" + os.Getenv("PATH"),
		"HOME=" + w.Dir,
		"TMPDIR=" + w.Dir,
		raceOptions,
		"port=" + strconv.Itoa(FreePort(t)),
		"metrics_port=" + strconv.Itoa(FreePort(t)),
	}, env...))
	for _, e := range cmd.Env {
		switch name, value, _ := strings.Cut(e, "="); name {
		case "port":
			w.Port, _ = strconv.Atoi(value)
		case "metrics_port":
			w.MetricsPort, _ = strconv.Atoi(value)
		}
	}
	w.Addr = address(w.Port)
	w.URL, w.MetricsURL = "http://"+w.Addr, "http://"+address(w.MetricsPort)+"/metrics"
	w.Program = Start(t, cmd)
	return w
}

// Ready waits until fwatchdog reports that it is ready.
func (w *Watchdog) Ready() *Watchdog {
	w.t.Helper()
	Eventually(w.t, "fwatchdog is ready", func() bool {
		if w.Exited() {
			w.t.Fatalf("fwatchdog exited with %d before it was ready", w.ExitCode())
		}
		return isOK(w.URL + contract.ReadyPath)
	})
	return w
}

// lastWins removes the entries of an environment that a later one replaces, and those with an
// empty value.
func lastWins(env []string) []string {
	var out []string
	seen := map[string]bool{}
	for i := len(env) - 1; i >= 0; i-- {
		name, value, _ := strings.Cut(env[i], "=")
		if !seen[name] && value != "" {
			out = append(out, env[i])
		}
		seen[name] = true
	}
	return out
}
