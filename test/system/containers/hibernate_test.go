package containers_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

const keeperBytes = 64 << 20

// startKeeper starts testdata/keeper.py behind a hibernating fwatchdog, as a user. It saves to data.
func startKeeper(t *testing.T, flags ...string) (id, data, checksum string) {
	t.Helper()
	data = t.TempDir()
	flags = append(flags, "--user=12000", "--memory=128m", "--publish=127.0.0.1:8080-8081:8080-8081", "--volume", data+":/data:U", "--workdir=/data",
		"--env=handler_sleep=hibernate", "--env=handler_idle_timeout=500ms", "--env=healthcheck_interval=0")
	id = startContainer(t, slices.Concat(flags, serverMounts(t), []string{"fwatchdog", "--", "python", "/servers/keeper.py"})...)
	return id, data, waitChecksum(t)
}

func waitChecksum(t *testing.T) string {
	t.Helper()
	var r response
	programtest.Eventually(t, "the server responds", func() bool { r = get(function); return r.status == 200 })
	return r.body
}

func waitHibernated(t *testing.T) {
	t.Helper()
	waitMetric(t, functionMetrics, "watchdog_handler_hibernated_bytes", keeperBytes, 2*keeperBytes)
}

// SECCOMP_PROFILE names a file to test instead of podman's default profile, such as Docker's.
func TestHibernationInAContainer(t *testing.T) {
	useEmptyStore(t)
	flags := []string{"--read-only=false"}
	if profile := os.Getenv("SECCOMP_PROFILE"); profile != "" {
		flags = append(flags, "--security-opt=seccomp="+profile)
	}
	id, data, checksum := startKeeper(t, flags...)
	status := strings.Join(strings.Fields(podman(t, "exec", id, "cat", "/proc/1/status")), " ")
	for _, want := range []string{"Uid: 12000 ", "CapEff: 0000000000000000 ", "NoNewPrivs: 1 ", "Seccomp: 2 "} {
		if !strings.Contains(status, want) {
			t.Fatalf("fwatchdog does not have %q: %s", want, status)
		}
	}
	// One job has its parent outside of the container, and the other becomes a child of fwatchdog.
	const job = `until [ -e go ]; do sleep 0.2; done; echo done >"$0"`
	podman(t, "exec", "--detach", id, "sh", "-c", job, "job")
	podman(t, "exec", id, "sh", "-c", `sh -c "$0" orphan >/dev/null 2>&1 &`, job)
	for range 3 {
		wantBody(t, get(function), checksum)
		waitHibernated(t)
	}
	// The page cache counts here.
	used := podman(t, "exec", id, "sh", "-c", "cd /sys/fs/cgroup; echo $(( $(cat memory.current || cat memory/memory.usage_in_bytes) < $0 ))", "50000000")
	if used != "1" {
		t.Error("the container still uses 50 MB")
	}
	podman(t, "exec", id, "fwatchdog", "-run-healthcheck")
	writeFile(t, filepath.Join(data, "go"), "")
	waitFile(t, filepath.Join(data, "job"), "done\n")
	waitFile(t, filepath.Join(data, "orphan"), "done\n")

	waitHibernated(t)
	podman(t, "stop", id)
	wantExit(t, id, 0)
	waitFile(t, filepath.Join(data, "saved"), checksum)
}

func TestHibernationInAReadOnlyContainer(t *testing.T) {
	useEmptyStore(t)
	t.Run("with a volume", func(t *testing.T) {
		_, _, checksum := startKeeper(t, "--env=hibernate_dir=/data")
		waitHibernated(t)
		wantBody(t, get(function), checksum)
	})
	t.Run("with only a tmpfs", func(t *testing.T) {
		id, data, _ := startKeeper(t, "--tmpfs=/tmp", "--tmpfs=/var/tmp")
		waitMetric(t, functionMetrics, "watchdog_handler_sleeps_total", 1, 1)
		saved, err := os.ReadFile(filepath.Join(data, "saved"))
		if r := get(function); err != nil || r.status != 200 || r.body == string(saved) {
			t.Errorf("%d %q after it has saved %q, %v; want a new server", r.status, r.body, saved, err)
		}
		programtest.Eventually(t, "the log says why, and what to do", func() bool {
			log, _ := exec.Command("podman", "logs", id).CombinedOutput()
			return strings.Contains(string(log), "is in memory") && strings.Contains(string(log), "Set hibernate_dir")
		})
	})
}

func TestHibernationWithTheSystemdUnit(t *testing.T) {
	inside := startUnit(t, "ExecStart=/usr/bin/fwatchdog -- python3 /servers/keeper.py\nEnvironment=handler_idle_timeout=500ms\n"+unitHibernation())
	if filter := inside("systemctl show --value --property=SystemCallFilter app"); !strings.Contains(filter, "io_uring_setup") {
		t.Errorf("the filter is %q", filter)
	}
	checksum := waitChecksum(t)
	waitHibernated(t)
	wantBody(t, get(function), checksum)
	waitHibernated(t)
	if got := inside("systemctl stop app; cat /var/lib/app/saved"); got != checksum {
		t.Errorf("it has saved %q, want %q", got, checksum)
	}
}

// unitHibernation returns the settings that the unit has in comments.
func unitHibernation() (settings string) {
	unit, _ := os.ReadFile(programtest.File(unitFile))
	for _, line := range regexp.MustCompile(`(?m)^#(\w+=.*\n)`).FindAllSubmatch(unit, -1) {
		settings += string(line[1])
	}
	return settings
}

func waitFile(t *testing.T, path, text string) {
	t.Helper()
	programtest.Eventually(t, path+" has "+text, func() bool { got, _ := os.ReadFile(path); return string(got) == text })
}

// The tests of test/fwatchdog with a program that checks its memory, while requests and signals race its hibernation.
func TestHibernationKeepsMemoryInAContainer(t *testing.T) {
	useEmptyStore(t)
	programtest.BuildFwatchdog(t)
	programs := t.TempDir()
	run(t, "sh", "-c", `CGO_ENABLED=0 go test -c -trimpath -vet=off -o "$0/tests" ./test/fwatchdog && cc -O2 -pthread -o "$0/subject" testdata/hibernate/*.c && chmod -R a+rX "$0"`, programs)
	const test = "TestHibernationKeepsMemoryAndSignals"
	log := podman(t, "run", "--rm", "--pull=never", "--user=12000", "--cap-drop=all", "--security-opt=no-new-privileges", "--network=none",
		"--volume", programtest.File(".")+":/src:ro", "--volume", programs+":/programs:ro", "--workdir=/src",
		"--env=PREBUILT=1", "--env=HIBERNATE_SUBJECT=/programs/subject", "--env=GOFLAGS", "--env=SOAK",
		"python:3.13-slim", "/programs/tests", "-test.v", "-test.run", test)
	if t.Log(log); !strings.Contains(log, "--- PASS: "+test) {
		t.Error("the test has not run")
	}
}
