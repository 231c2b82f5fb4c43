package process

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/test/support/programtest"
)

// helperEnv makes the test binary run one of helpers instead of the tests: as a child,
// or where a test needs an OS process of its own.
const helperEnv = "PROCESS_TEST_HELPER"

var helpers = map[string]func() error{
	"signals":  helpSignals,
	"moved":    helpMoved,
	"orphans":  helpOrphans,
	"limit":    helpLimit,
	"terminal": helpTerminal,
	"notty":    helpNoTerminal,
}

func TestMain(m *testing.M) {
	if name := os.Getenv(helperEnv); name != "" {
		_ = os.Unsetenv(helperEnv) // its children are no helpers
		if err := helpers[name](); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(programtest.RunNoLeaks(m))
}

func helperEnviron(name string) []string {
	// By default the race detector sleeps for a second at exit.
	return append(os.Environ(), "GORACE=atexit_sleep_ms=0", helperEnv+"="+name)
}

// helperSpec runs a helper as a child of a Reaper.
func helperSpec(name string, args ...string) Spec {
	return Spec{Path: "/proc/self/exe", Args: args, Env: helperEnviron(name)}
}

// runHelper runs a helper, which must succeed.
func runHelper(t *testing.T, cmd *exec.Cmd, name string) {
	t.Helper()
	cmd.Env = helperEnviron(name)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", name, err, out)
	}
}

func newReaper(t testing.TB) *Reaper {
	r := NewReaper(false)
	t.Cleanup(r.Close)
	return r
}

func sh(script string) Spec {
	return Spec{Path: "sh", Args: []string{"-c", script}, Env: []string{"PATH=" + os.Getenv("PATH")}}
}

func start(t testing.TB, r *Reaper, s Spec) *Child {
	t.Helper()
	c, err := r.Start(s)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func wait(t testing.TB, c *Child) Status {
	t.Helper()
	select {
	case <-c.Done():
		return c.Status()
	case <-time.After(programtest.WaitTimeout):
		t.Fatalf("child %d does not exit", c.Pid())
		return Status{}
	}
}

// startPiped starts s and returns a pipe with its output.
func startPiped(t testing.TB, r *Reaper, s Spec) (*Child, *os.File) {
	t.Helper()
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = out.Close() })
	if err := out.SetReadDeadline(time.Now().Add(programtest.WaitTimeout)); err != nil {
		t.Fatal(err)
	}
	s.Stdout = in
	c := start(t, r, s)
	_ = in.Close()
	return c, out
}

// expect reads the wanted lines, which may be in any order.
func expect(t testing.TB, from *bufio.Reader, want ...string) {
	t.Helper()
	missing := map[string]bool{}
	for _, w := range want {
		missing[w] = true
	}
	for len(missing) > 0 {
		line, err := from.ReadString('\n')
		if err != nil {
			t.Fatalf("%v, missing: %v", err, missing)
		}
		line = strings.TrimSuffix(line, "\n")
		if !missing[line] {
			t.Fatalf("unexpected %q, missing: %v", line, missing)
		}
		delete(missing, line)
	}
}

// expectEOF checks that no process has the pipe open any more.
func expectEOF(t testing.TB, pipe io.Reader) {
	t.Helper()
	if n, err := pipe.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("%d bytes, %v, want EOF: a process is still running", n, err)
	}
}

// processState returns /proc/PID/stat from the state on, or "" if there is no process.
func processState(pid int) string {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return ""
	}
	return string(stat[strings.LastIndexByte(string(stat), ')')+2:])
}

// helpSignals prints each signal that it receives. With the argument "leader" it first
// starts another process in its group that does the same.
func helpSignals() error {
	received := make(chan os.Signal, 64)
	signal.Notify(received, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH)
	name := "child"
	if len(os.Args) > 1 {
		name = os.Args[1]
	}
	if name == "leader" {
		cmd := exec.Command("/proc/self/exe", "grandchild")
		cmd.Env = helperEnviron("signals")
		cmd.Stdout = os.Stdout
		if err := cmd.Start(); err != nil {
			return err
		}
	}
	fmt.Println(name, "ready")
	for s := range received {
		fmt.Println(name, unix.SignalName(s.(syscall.Signal)))
		if s == syscall.SIGTERM {
			return nil
		}
	}
	return nil
}

func TestSignalReachesWholeGroup(t *testing.T) {
	t.Parallel()
	r := newReaper(t)
	c, out := startPiped(t, r, helperSpec("signals", "leader"))
	lines := bufio.NewReader(out)
	expect(t, lines, "leader ready", "grandchild ready")
	for _, sig := range []syscall.Signal{syscall.SIGUSR1, syscall.SIGHUP, syscall.SIGTERM} {
		if err := c.Signal(sig); err != nil {
			t.Fatal(err)
		}
		expect(t, lines, "leader "+unix.SignalName(sig), "grandchild "+unix.SignalName(sig))
	}
	wait(t, c)
	expectEOF(t, lines)
}

// helpMoved moves to the group of its parent and continues as helpSignals.
func helpMoved() error {
	group, err := unix.Getpgid(os.Getppid())
	if err != nil {
		return err
	}
	if err := unix.Setpgid(0, group); err != nil {
		return err
	}
	return helpSignals()
}

// Some shells move to another group.
func TestSignalReachesLeaderThatChangedGroup(t *testing.T) {
	t.Parallel()
	r := newReaper(t)
	c, out := startPiped(t, r, helperSpec("moved"))
	lines := bufio.NewReader(out)
	expect(t, lines, "child ready")
	if err := c.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	expect(t, lines, "child SIGTERM")
	wait(t, c)
	if err := c.Signal(0); !errors.Is(err, os.ErrProcessDone) {
		t.Error(err)
	}
}

// If no process listens, the whole group gets the signals.
func TestForward(t *testing.T) {
	t.Parallel()
	r := newReaper(t)
	c, out := startPiped(t, r, helperSpec("signals", "leader"))
	lines := bufio.NewReader(out)
	expect(t, lines, "leader ready", "grandchild ready")
	stop := r.ForwardSignals(c)
	for _, sig := range []syscall.Signal{syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2} {
		if err := syscall.Kill(os.Getpid(), sig); err != nil {
			t.Fatal(err)
		}
		expect(t, lines, "leader "+unix.SignalName(sig), "grandchild "+unix.SignalName(sig))
	}
	defer DiscardForwardedSignals()()
	stop()
	if err := errors.Join(syscall.Kill(os.Getpid(), syscall.SIGUSR1), c.Signal(syscall.SIGTERM)); err != nil {
		t.Fatal(err)
	}
	expect(t, lines, "leader SIGTERM", "grandchild SIGTERM")
	wait(t, c)
}

// withAndWithoutPidfd runs a test also as on kernels that cannot signal groups by
// pidfd.
func withAndWithoutPidfd(t *testing.T, test func(t *testing.T, wait func(*Child) Status)) {
	t.Run("pidfd", func(t *testing.T) {
		t.Parallel()
		test(t, func(c *Child) Status { return wait(t, c) })
	})
	t.Run("pid", func(t *testing.T) {
		t.Parallel()
		test(t, func(c *Child) Status {
			s := wait(t, c)
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.orphans.pidfd >= 0 {
				c.orphans.close()
				c.orphans.byPid = true
			}
			return s
		})
	})
}

// A group can be signaled after its leader was reaped, until its last process exits.
//
//test:slow
func TestSignalAfterLeaderExited(t *testing.T) {
	withAndWithoutPidfd(t, func(t *testing.T, wait func(*Child) Status) {
		r := newReaper(t)
		c, out := startPiped(t, r, sh("(trap 'echo usr1' USR1; echo ready; while :; do sleep 0.01; done) & exit 3"))
		lines := bufio.NewReader(out)
		expect(t, lines, "ready")
		if got := wait(c); got != (Status{Code: 3}) {
			t.Error(got)
		}
		if err := errors.Join(c.Signal(0), c.Signal(syscall.SIGUSR1)); err != nil {
			t.Fatal(err)
		}
		expect(t, lines, "usr1")
		if err := c.Kill(); err != nil {
			t.Fatal(err)
		}
		expectEOF(t, lines)
		programtest.Eventually(t, "the group has no processes", func() bool { return errors.Is(c.Signal(0), os.ErrProcessDone) })
		if err := c.Kill(); !errors.Is(err, os.ErrProcessDone) {
			t.Errorf("signal after the last exit: %v", err)
		}
	})
}

// If the kernel reuses the pid of a child for another process, that process must not
// get signals for the child.
//
//test:slow
func TestSignalWhenPidIsReused(t *testing.T) {
	for name, script := range map[string]string{
		"child alone":      "exit 0",
		"child with group": "sleep 1000 & exit 0",
	} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutPidfd(t, func(t *testing.T, wait func(*Child) Status) {
				r := newReaper(t)
				c, out := startPiped(t, r, sh(script))
				wait(c)
				if name == "child with group" {
					if err := syscall.Kill(-c.Pid(), syscall.SIGKILL); err != nil {
						t.Fatal(err)
					}
				}
				expectEOF(t, out)
				programtest.Eventually(t, "the group has no processes", func() bool {
					return errors.Is(syscall.Kill(-c.Pid(), 0), syscall.ESRCH)
				})
				other := startWithPid(t, c.Pid())
				defer func() { _, _ = other.Process.Kill(), other.Wait() }()
				for _, sig := range []syscall.Signal{0, syscall.SIGTERM, syscall.SIGKILL} {
					if err := c.Signal(sig); !errors.Is(err, os.ErrProcessDone) {
						t.Errorf("signal %d: %v", sig, err)
					}
				}
				if state := processState(c.Pid()); state == "" || state[0] == 'Z' {
					t.Errorf("the other process was killed: %q", state)
				}
			})
		})
	}
}

var choosePid sync.Mutex

// startWithPid starts a process with a certain pid as the leader of a new group.
func startWithPid(t *testing.T, pid int) *exec.Cmd {
	t.Helper()
	choosePid.Lock()
	defer choosePid.Unlock()
	for range 200 {
		if err := os.WriteFile("/proc/sys/kernel/ns_last_pid", fmt.Append(nil, pid-1), 0); err != nil {
			t.Skipf("no permission to choose a pid: %v", err)
		}
		cmd := exec.Command("sleep", "1000")
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if cmd.Process.Pid == pid {
			return cmd
		}
		_, _ = cmd.Process.Kill(), cmd.Wait()
	}
	t.Skip("another process got the pid")
	return nil
}
