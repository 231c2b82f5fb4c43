package process

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/test/support/programtest"
)

func TestExitCodes(t *testing.T) {
	t.Parallel()
	r := newReaper(t)
	for _, code := range []int{0, 1, 2, 126, 127, 128, 137, 254, 255} {
		got := wait(t, start(t, r, sh(fmt.Sprintf("exit %d", code))))
		if got != (Status{Code: code}) || got.ExitCode() != code || got.String() != fmt.Sprintf("exit status %d", code) {
			t.Errorf("exit %d: %+v, code %d, %q", code, got, got.ExitCode(), got)
		}
	}
}

// The status is described like in os/exec.
func TestExitBySignal(t *testing.T) {
	t.Parallel()
	r := newReaper(t)
	for sig := syscall.Signal(1); sig < 32; sig++ {
		switch sig {
		case syscall.SIGCHLD, syscall.SIGCONT, syscall.SIGURG, syscall.SIGWINCH, // do not terminate a process
			syscall.SIGSTOP, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU:
			continue
		}
		spec := sh(fmt.Sprintf("ulimit -c 0; kill -%d $$", sig))
		got := wait(t, start(t, r, spec))
		if got.Signal != sig || got.ExitCode() != 128+int(sig) {
			t.Errorf("signal %d: %+v, code %d", sig, got, got.ExitCode())
		}
		var exit *exec.ExitError
		if err := exec.Command("sh", spec.Args...).Run(); !errors.As(err, &exit) || exit.Error() != got.String() {
			t.Errorf("signal %d: %q, os/exec returns %v", sig, got, err)
		}
	}
	if got := (Status{Signal: syscall.SIGSEGV, Core: true}).String(); got != "signal: segmentation fault (core dumped)" {
		t.Error(got)
	}
}

// Two Reapers and os/exec in one process all get the statuses of their own children. A
// loop of wait4(-1) would reap some of the others.
func TestReaperLeavesChildrenOfOthers(t *testing.T) {
	t.Parallel()
	reapers := []*Reaper{newReaper(t), newReaper(t)}
	rounds := programtest.Rounds(20, 50, 2000)
	var wg sync.WaitGroup
	for worker := range 6 {
		wg.Go(func() {
			for i := range rounds {
				code := (worker*rounds + i) % 256
				spec := sh(fmt.Sprintf("exit %d", code))
				got := -1
				if worker >= 4 {
					cmd := exec.Command("/bin/sh", spec.Args...)
					_ = cmd.Run()
					if cmd.ProcessState != nil {
						got = cmd.ProcessState.ExitCode()
					}
				} else {
					c, err := reapers[worker%2].Start(spec)
					if err != nil {
						t.Error(err)
						return
					}
					got = wait(t, c).ExitCode()
				}
				if got != code {
					t.Errorf("worker %d: got %d, want %d", worker, got, code)
					return
				}
			}
		})
	}
	wg.Wait()
}

// A zombie that nobody reaps hides the ones after it from waitid(P_ALL).
func TestReaperFindsChildrenBehindOtherZombie(t *testing.T) {
	t.Parallel()
	other := exec.Command("true")
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	programtest.Eventually(t, "the other process is a zombie", func() bool {
		pid, err := findExited(unix.P_PID, other.Process.Pid)
		return err == nil && pid != 0
	})
	r := newReaper(t)
	for code := range 20 {
		if got := wait(t, start(t, r, sh(fmt.Sprintf("exit %d", code)))).Code; got != code {
			t.Errorf("got %d, want %d", got, code)
		}
	}
	if err := other.Wait(); err != nil {
		t.Error(err)
	}
}

// Orphans are reaped, and no child loses its status meanwhile.
func TestReaperReapsOrphans(t *testing.T) {
	t.Parallel()
	runHelper(t, exec.Command("/proc/self/exe", strconv.Itoa(programtest.Rounds(2, 10, 200))), "orphans")
}

// helpOrphans is a subreaper. Its children leave orphans, by a double fork and in
// sessions of their own, while it starts more of them and checks their statuses.
func helpOrphans() error {
	rounds, err := strconv.Atoi(os.Args[1])
	if err != nil {
		return err
	}
	if err := BecomeSubreaper(); err != nil {
		return err
	}
	r := NewReaper(true)
	const workers = 8
	env := []string{"PATH=" + os.Getenv("PATH")}
	results := make(chan error, workers)
	for worker := range workers {
		go func() {
			results <- func() error {
				for i := range rounds {
					code := (worker*rounds + i) % 256
					script := fmt.Sprintf("(true &); (setsid sh -c 'true & true &' &); (sh -c 'exit 9' &); exit %d", code)
					c, err := r.Start(Spec{Path: "sh", Args: []string{"-c", script}, Env: env})
					if err != nil {
						return err
					}
					if _, err := r.Start(Spec{Path: "/no/such/program"}); !errors.Is(err, ErrNotFound) {
						return fmt.Errorf("missing program: %w", err)
					}
					<-c.Done()
					if got := c.Status(); got != (Status{Code: code}) {
						return fmt.Errorf("exit %d: status is %v", code, got)
					}
				}
				return nil
			}()
		}()
	}
	for range workers {
		if err := <-results; err != nil {
			return err
		}
	}
	if err := programtest.Poll(func() error {
		if _, err := findExited(unix.P_ALL, 0); !errors.Is(err, syscall.ECHILD) {
			return errors.New("some orphans were not reaped")
		}
		return nil
	}); err != nil {
		return err
	}
	r.Close()
	return nil
}

func TestStoppedChildIsNotDone(t *testing.T) {
	t.Parallel()
	r := newReaper(t)
	c, out := startPiped(t, r, helperSpec("signals"))
	lines := bufio.NewReader(out)
	expect(t, lines, "child ready")
	if err := c.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	programtest.Eventually(t, "the child is stopped", func() bool {
		return strings.HasPrefix(processState(c.Pid()), "T")
	})
	wait(t, start(t, r, sh("exit 0"))) // the Reaper has handled the SIGCHLD of the stop
	select {
	case <-c.Done():
		t.Fatal("the child counts as exited")
	default:
	}
	for _, sig := range []syscall.Signal{syscall.SIGCONT, syscall.SIGTERM} {
		if err := c.Signal(sig); err != nil {
			t.Fatal(err)
		}
	}
	expect(t, lines, "child SIGTERM")
	if got := wait(t, c); got != (Status{}) {
		t.Error(got)
	}
}

// Otherwise the rest of its group would seem daemons, and get SIGTERM again.
func TestChildStaysKnownWhileItIsReaped(t *testing.T) {
	t.Parallel()
	r := newReaper(t)
	c := start(t, r, sh("exec sleep 600"))
	c.mu.Lock() // holds the Reaper halfway
	defer c.mu.Unlock()
	if err := syscall.Kill(c.pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	programtest.Eventually(t, "the Reaper has found the zombie", func() bool { return r.child(c.pid) == nil })
	if len(r.liveChildren()) != 1 {
		t.Error("its group is unknown")
	}
}

// A child can exit before Start has registered it. A Reaper with orphans reaps the
// children of other tests, and so this test is not parallel.
func TestChildExitsBeforeItIsRegistered(t *testing.T) {
	for _, orphans := range []bool{false, true} {
		t.Run(fmt.Sprintf("orphans=%v", orphans), func(t *testing.T) {
			r := NewReaper(orphans)
			defer r.Close()
			r.forks.RLock() // like Start
			pid, err := syscall.ForkExec("/bin/sh", []string{"sh", "-c", "exit 7"}, &syscall.ProcAttr{})
			if err != nil {
				t.Fatal(err)
			}
			programtest.Eventually(t, "the loop has found the zombie", func() bool {
				if !r.forks.TryRLock() {
					return true // it waits for the write lock
				}
				r.forks.RUnlock()
				return false
			})
			c := &Child{pid: pid, reaper: r, done: make(chan struct{})}
			r.mu.Lock()
			r.children[pid] = c
			r.mu.Unlock()
			r.forks.RUnlock()
			if got := wait(t, c); got != (Status{Code: 7}) {
				t.Error(got)
			}
		})
	}
}

// For the race detector.
func TestSignalWhileChildExits(t *testing.T) {
	t.Parallel()
	r := newReaper(t)
	for range programtest.Rounds(5, 20, 1000) {
		c := start(t, r, sh("exit 0"))
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() {
				for c.Signal(syscall.SIGUSR1) == nil {
				}
			})
		}
		if got := wait(t, c); got.Signal != syscall.SIGUSR1 && got != (Status{}) {
			t.Error(got)
		}
		wg.Wait()
	}
}

// Close kills everything that the children have started, and releases all resources.
func TestClose(t *testing.T) {
	programtest.NoLeaks(t)
	r := NewReaper(false)
	var children []*Child
	for range 5 {
		children = append(children, start(t, r, sh("sleep 1000 & sleep 1000")))
	}
	exited, out := startPiped(t, r, sh("sleep 1000 & exit 0"))
	wait(t, exited)
	r.Close()
	for _, c := range children {
		select {
		case <-c.Done():
			if c.Status().Signal != syscall.SIGKILL {
				t.Error(c.Status())
			}
		default:
			t.Error("Close returned before a child was reaped")
		}
	}
	expectEOF(t, out)
	if _, err := r.Start(sh("exit 0")); !errors.Is(err, ErrClosed) {
		t.Errorf("start after Close: %v", err)
	}
	if err := errors.Join(children[0].Kill(), exited.Kill()); !errors.Is(err, os.ErrProcessDone) {
		t.Error(err)
	}
	r.Close()
}

func TestCloseWhileStarting(t *testing.T) {
	t.Parallel()
	for range programtest.Rounds(5, 10, 200) {
		r := NewReaper(false)
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				for {
					c, err := r.Start(sh("exit 0"))
					if errors.Is(err, ErrClosed) {
						return
					} else if err != nil {
						t.Error(err)
						return
					}
					wait(t, c)
				}
			})
		}
		r.Close()
		wg.Wait()
	}
}
