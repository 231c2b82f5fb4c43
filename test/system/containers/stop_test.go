package containers_test

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// serverMounts are the flags that add fwatchdog and the servers of testdata to a container, and the image.
func serverMounts(t *testing.T) []string {
	return []string{"--volume", programtest.BuildFwatchdog(t) + ":/usr/bin/fwatchdog:ro",
		"--volume", programtest.File("test/system/containers/testdata") + ":/servers:ro", "python:3.13-slim"}
}

// stopDuringRequest calls stop while a request runs that outlasts the engine's default of 10 s.
func stopDuringRequest(t *testing.T, stop func()) {
	t.Helper()
	waitStatus(t, "http://127.0.0.1:8080/", 200)
	waitMetric(t, functionMetrics, "http_requests_in_flight", 0, 0)
	result := make(chan response)
	go func() { result <- get("http://127.0.0.1:8080/13") }()
	waitMetric(t, functionMetrics, "http_requests_in_flight", 1, 1)
	stop()
	wantBody(t, <-result, "done")
}

// TestStopCutsNoRequest checks the flags of the guide for long requests, in a container without a writable directory.
func TestStopCutsNoRequest(t *testing.T) {
	useEmptyStore(t)
	flags := regexp.MustCompile(`--stop-timeout \d+`).FindAllString(codeBlocks(t, "docs/start/container.md", "sh")[1], -1)
	args := append(strings.Fields(strings.Join(flags, " ")), "--env=shutdown_timeout=30s", "--network=host", "--user=12000", "--volume", t.TempDir()+":/data:U", "--workdir=/data")
	id := startContainer(t, append(append(args, serverMounts(t)...), "fwatchdog", "--", "python", "/servers/saver.py", "0")...)
	stopDuringRequest(t, func() {
		podman(t, "exec", id, "fwatchdog", "-run-healthcheck")
		podman(t, "kill", "--signal=WINCH", id)
		podman(t, "exec", id, "fwatchdog", "-run-healthcheck")
		podman(t, "stop", id)
	})
	wantExit(t, id, 0)
}

const unitFile = "examples/systemd/app.service"

// startUnit runs the unit with systemd: as it is, and then with another command. inside runs a script there.
func startUnit(t *testing.T, override string) (inside func(script string) string) {
	useEmptyStore(t)
	// systemd needs SYS_ADMIN for the mounts with which it confines the service.
	args := []string{"run", "--detach", "--pull=never", "--systemd=always", "--network=host", "--cap-add=SYS_ADMIN,MKNOD", "--security-opt=apparmor=unconfined",
		"--volume", programtest.File(unitFile) + ":/etc/systemd/system/app.service:ro"}
	id := podman(t, append(append(args, serverMounts(t)...), "/lib/systemd/systemd", "--unit=basic.target")...)
	inside = func(script string) string { t.Helper(); return podman(t, "exec", id, "sh", "-ec", script) }
	t.Cleanup(func() {
		if t.Failed() {
			log, _ := exec.Command("podman", "exec", id, "journalctl", "--lines=60").CombinedOutput()
			t.Logf("journal:\n%s", log)
		}
		podman(t, "rm", "--force", "--time=0", id)
	})
	programtest.WaitFor(t, "systemd runs", func() error {
		return exec.Command("podman", "exec", id, "systemctl", "is-active", "basic.target").Run()
	})
	inside("systemctl enable --now app")
	waitStatus(t, "http://127.0.0.1:8080/", 200)

	file := filepath.Join(t.TempDir(), "test.conf")
	writeFile(t, file, "[Service]\nExecStart=\n"+override+"\n")
	inside("mkdir /etc/systemd/system/app.service.d")
	podman(t, "cp", file, id+":/etc/systemd/system/app.service.d/")
	inside("systemctl daemon-reload; systemctl restart app")
	return inside
}

// The server saves for longer than the default kill_grace.
func TestSystemdUnit(t *testing.T) {
	inside := startUnit(t, "ExecStart=/usr/bin/fwatchdog -- python3 /servers/saver.py 7\nEnvironment=handler_idle_timeout=2s")
	waitMetric(t, functionMetrics, "watchdog_handler_sleeps_total", 1, 1)
	stopDuringRequest(t, func() { inside("systemctl stop app") })
	if got := inside("cat /var/lib/app/saved; systemctl show --value --property=Result app"); got != "saved\nsaved\nsuccess" {
		t.Errorf("%q, want the data saved for the sleep and for the stop, and success", got)
	}
}
