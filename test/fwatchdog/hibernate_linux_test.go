package fwatchdog_test

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/test/support/programtest"
)

// What the tests of handler_sleep=hibernate share. Their handler is testdata/hibernate.

const (
	hibernationsOK      = `watchdog_handler_hibernations_total{result="ok"}`
	hibernationsRefused = `watchdog_handler_hibernations_total{result="refused"}`
	hibernationsLost    = `watchdog_handler_hibernations_total{result="lost"}`
	hibernatedBytes     = "watchdog_handler_hibernated_bytes"
)

// subjectPath is the path of the built testdata/hibernate, or HIBERNATE_SUBJECT.
func subjectPath(t testing.TB) string {
	t.Helper()
	if path := os.Getenv("HIBERNATE_SUBJECT"); path != "" {
		return path
	}
	interpreter(t, "cc")
	path, err := buildSubject()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

var buildSubject = sync.OnceValues(func() (string, error) {
	sources, _ := filepath.Glob(programtest.File("testdata/hibernate/*.c"))
	for _, file := range sources {
		_, _ = os.Stat(file) // go test then knows that the result depends on it
	}
	path := programtest.File("bin/test/subject")
	built := fmt.Sprint(path, os.Getpid()) // another test process may be running the old one
	_ = os.MkdirAll(filepath.Dir(path), 0o755)
	if out, err := exec.Command("cc", append([]string{"-O2", "-pthread", "-Wl,-z,now", "-o", built}, sources...)...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("cc: %w\n%s", err, out)
	}
	return path, os.Rename(built, path)
})

// subject is an fwatchdog whose handler may hibernate. Dir is the working directory of both, and has the file.
type subject struct{ *fwatchdog }

// subjectCommand returns a command for fwatchdog as a user without capabilities. Its directory is on a disk, and has
// copies of the programs, because that user may not reach the originals.
func subjectCommand(t testing.TB) *exec.Cmd {
	t.Helper()
	programs := []string{fwatchdogPath(t), subjectPath(t)}
	for _, parent := range []string{os.TempDir(), "/var/tmp"} {
		var fs unix.Statfs_t
		if unix.Statfs(parent, &fs) != nil || fs.Type == unix.TMPFS_MAGIC || fs.Type == unix.RAMFS_MAGIC {
			continue
		}
		dir, err := os.MkdirTemp(parent, "hibernate")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { os.RemoveAll(dir) })
		// A file that this process has written could not be executed; see editableScript.
		const script = `chmod 777 "$0" && cd "$0" && { ln "$1" fwatchdog || cp "$1" fwatchdog; } && cp "$2" subject && chmod a+rx *`
		if out, err := exec.Command("sh", "-c", script, dir, programs[0], programs[1]).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		cmd := exec.Command(filepath.Join(dir, "fwatchdog"))
		cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{}
		if os.Getuid() == 0 {
			cmd.SysProcAttr.Credential = &syscall.Credential{Uid: 65534, Gid: 65534}
		}
		return cmd
	}
	t.Skip("neither TMPDIR nor /var/tmp is on a disk")
	return nil
}

// subjectSettings are those for a subjectCommand, whose handler gets the arguments.
func subjectSettings(cmd *exec.Cmd, args string, env ...string) []string {
	return append([]string{"mode=http", "fprocess=./subject " + args, "handler_sleep=hibernate", shortIdle, "TMPDIR=" + cmd.Dir, "max_fds=off", "max_pids=off"}, env...)
}

func startSubjectBy(t testing.TB, cmd *exec.Cmd, args string, env ...string) subject {
	t.Helper()
	w := startCommand(t, cmd, subjectSettings(cmd, args, env...)...)
	w.Dir = cmd.Dir
	return subject{w.ready()}
}

func startSubject(t testing.TB, args string, env ...string) subject {
	t.Helper()
	return startSubjectBy(t, subjectCommand(t), args, env...)
}

// statusField returns a value of proc_pid_status(5), or "" if the process is gone.
func statusField(pid int, name string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(text), "\n"+name+":")
	value, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(value)
}

func isTraced(pid int) bool { return cmp.Or(statusField(pid, "TracerPid"), "0") != "0" }

// waitHibernated fails the test if the handler is stopped instead.
func (w subject) waitHibernated() {
	w.t.Helper()
	eventually(w.t, "the handler hibernates", func() bool {
		if w.metric(hibernatedBytes) > 0 {
			return true
		}
		if w.Exited() || strings.Contains(w.Log.String(), "cannot hibernate") {
			w.t.Fatal("the handler has ended, and does not hibernate")
		}
		return false
	})
}

// count sends a request to "subject counter", and returns its process ID.
func (w subject) count(want int) (pid int) {
	w.t.Helper()
	r, got := w.do("GET", "/", ""), 0
	if fmt.Sscan(r.body, &pid, &got); r.StatusCode != 200 || got != want {
		w.t.Fatalf("response %d %q, want the count %d", r.StatusCode, r.body, want)
	}
	return pid
}

// saved returns what "subject counter" has saved at its stops.
func (w subject) saved() string {
	text, _ := os.ReadFile(filepath.Join(w.Dir, "saved"))
	return strings.Join(strings.Fields(string(text)), " ")
}

func (w subject) wantSaved(want string) {
	w.t.Helper()
	if got := w.saved(); got != want {
		w.t.Errorf("the handler has saved %q, want %q", got, want)
	}
}

func sendSignal(t testing.TB, pid int, signal syscall.Signal) {
	t.Helper()
	if err := unix.Kill(pid, signal); err != nil {
		t.Fatalf("%v to process %d: %v", signal, pid, err)
	}
}

//test:slow
func TestCrashAfterAHibernationIsRestarted(t *testing.T) {
	t.Parallel()
	w := startSubject(t, "counter", "handler_restart=true", "handler_idle_timeout=1s")
	w.count(1)
	w.waitHibernated()
	sendSignal(t, w.count(2), syscall.SIGKILL)
	eventually(t, "the handler has ended", func() bool { // on a busy machine, its idle time may be over first
		log := w.Log.String()
		return strings.Count(log, "Forking") == 2 || strings.Contains(log, "the handler sleeps") || w.Exited()
	})
	w.count(1)
	w.waitHibernated()
	w.count(2)
}
