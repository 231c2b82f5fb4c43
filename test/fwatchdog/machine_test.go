package fwatchdog_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// startOnFullMachine starts a fwatchdog that sees no cgroup, and a machine of 2 GiB with that many MiB available.
func startOnFullMachine(t *testing.T, available int, env ...string) *fwatchdog {
	t.Helper()
	meminfo := filepath.Join(t.TempDir(), "meminfo")
	if err := os.WriteFile(meminfo, fmt.Appendf(nil, "MemTotal: 2097152 kB\nMemAvailable: %d kB\n", available<<10), 0o600); err != nil {
		t.Fatal(err)
	}
	command := func(program string) *exec.Cmd {
		return exec.Command("unshare", "-m", "sh", "-ec", `mount --bind "$0" /proc/meminfo; mount -t tmpfs none /sys/fs/cgroup; exec "$1"`, meminfo, program)
	}
	if command("true").Run() != nil {
		t.Skip("needs a mount namespace")
	}
	return startCommand(t, command(fwatchdogPath(t)), append(env, "mode=serializing", "fprocess=wc -c")...).ready()
}

//test:slow
func TestMachineThatOthersFill(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	for _, c := range []struct {
		setting           string
		available, status int
	}{{"90%", 100, 200}, {"90%", 12, 413}, {"off", 12, 200}} {
		w := startOnFullMachine(t, c.available, "max_memory="+c.setting)
		if status, text, _ := postZeros(t, w, "", 16*mib, false); status != c.status {
			t.Errorf("%+v: %d %q", c, status, text)
		}
		if c.available == 100 {
			if usage := w.metric(`watchdog_resource_usage_ratio{resource="memory"}`); usage <= 0 || usage > 0.5 {
				t.Errorf("usage is %v, want the share of what fwatchdog can get", usage)
			}
		}
	}
}
