//go:build linux && (amd64 || arm64)

package ptrace

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/test/support/programtest"
)

func init() {
	if os.Getenv("SUBJECT") != "" {
		runtime.LockOSThread() // main then keeps the main thread
	}
}

func TestMain(m *testing.M) {
	if os.Getenv("SUBJECT") == "" {
		maxLoad = load{math.MaxInt, time.Hour} // a busy machine may reach the usual one
		os.Exit(m.Run())
	}
	runSubject()
}

// runSubject answers each line of its input with one line. It ignores SIGUSR1, and catches SIGUSR2.
func runSubject() {
	caught := make(chan os.Signal, 1)
	signal.Ignore(unix.SIGUSR1)
	signal.Notify(caught, unix.SIGUSR2)
	input := []unix.PollFd{{Events: unix.POLLIN}}
	epoll, _ := unix.EpollCreate1(0)
	_ = unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, 0, &unix.EpollEvent{Events: unix.EPOLLIN})
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var answer any = "ok"
		switch command, timeout := in.Text(), -1; command {
		case "epoll for an hour":
			timeout = 3600_000
			fallthrough
		case "epoll":
			answer = fmt.Sprint(unix.EpollWait(epoll, make([]unix.EpollEvent, 1), timeout))
		case "write":
			_, _ = unix.Write(1, bytes.Repeat([]byte("x\n"), 1<<19))
		case "signal":
			answer = <-caught
		case "connect":
			answer = onNewThread(connectToItself)
		case "child":
			out, _ := exec.Command("grep", "TracerPid", "/proc/self/status").Output()
			answer = strings.Fields(string(out))
		case "fork":
			pid, _, _ := syscall.RawSyscall6(unix.SYS_CLONE, uintptr(unix.SIGCHLD), 0, 0, 0, 0, 0)
			if pid == 0 { // waits for the end of the input
				_, _, _ = syscall.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(&unix.PollFd{})), 1, 0, 0, 0, 0)
				_, _, _ = syscall.RawSyscall(unix.SYS_EXIT_GROUP, 0, 0, 0)
			}
			answer = proctable.ReadStatus(int(pid))["TracerPid"] != "0"
			_ = unix.Kill(int(pid), unix.SIGKILL)
		case "ignored child":
			signal.Ignore(unix.SIGCHLD)
			sleep := exec.Command("sleep", "3600")
			sleep.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
			_ = sleep.Start()
			answer = proctable.ReadStatus(os.Getpid())["TracerPid"]
		case "exec":
			answer = syscall.Exec("/bin/sh", []string{"sh", "-c", "grep TracerPid /proc/$$/status"}, os.Environ())
		case "calls while traced", "connections while traced":
			for proctable.ReadStatus(os.Getpid())["TracerPid"] != "0" {
				if command == "connections while traced" {
					_ = connectToItself()
				}
			}
		case "ptrace", "seccomp":
			_, _, _ = unix.RawSyscall(map[string]uintptr{"ptrace": unix.SYS_PTRACE, "seccomp": unix.SYS_SECCOMP}[command], 99, 0, 0) // no valid request
			answer = proctable.ReadStatus(os.Getpid())["TracerPid"]
		}
		fmt.Println(answer)
		if in.Text() == "hello" {
			_, _ = unix.Poll(input, -1)
		}
	}
}

// onNewThread uses up more threads than the subject has.
func onNewThread(work func() error) (err error) {
	done := make(chan struct{})
	for i := range 21 {
		go func() {
			runtime.LockOSThread()
			if i == 20 {
				err = work()
			}
			done <- struct{}{}
		}()
		<-done
	}
	return err
}

func connectToItself() error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err == nil {
		_, err = net.Dial("tcp", l.Addr().String())
	}
	if err == nil {
		_, err = l.Accept()
	}
	return err
}

type subject struct {
	*testing.T
	pid         int
	in          io.Writer
	out         *bufio.Scanner
	follower    *Follower
	unwanted    atomic.Bool
	connections atomic.Int32
}

func startSubject(t *testing.T) *subject {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "SUBJECT=1", "GODEBUG=asyncpreemptoff=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s := &subject{T: t, pid: cmd.Process.Pid, in: in, out: bufio.NewScanner(out)}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		s.waitEnded()
		_ = cmd.Wait()
	})
	s.want("hello", "ok")
	return s
}

func (s *subject) follow() {
	s.Helper()
	programtest.Eventually(s, "it waits", func() bool {
		c := waitingCall(s.pid)
		return c.isResumable() || c.number == unix.SYS_WRITE
	})
	s.follower = Follow([]proctable.Process{{PID: s.pid}}, func() bool { return !s.unwanted.Load() }, func() { s.connections.Add(1) })
	if s.follower == nil {
		s.Skip("needs ptrace")
	}
}

func (s *subject) send(command string) { _, _ = fmt.Fprintln(s.in, command) }

func (s *subject) wantAnswer(want string) {
	if s.out.Scan(); s.out.Text() != want {
		s.Helper()
		s.Fatalf("got %q, want %q", s.out.Text(), want)
	}
}

func (s *subject) want(command, answer string) {
	s.Helper()
	s.send(command)
	s.wantAnswer(answer)
}

func (s *subject) signal(signal unix.Signal) { _ = unix.Tgkill(s.pid, s.pid, signal) }

func (s *subject) waitEnded() {
	s.Helper()
	programtest.Eventually(s, "the Follower has ended", func() bool {
		return (s.follower == nil || s.follower.Ended()) && proctable.ReadStatus(s.pid)["TracerPid"] == "0"
	})
}

func (s *subject) waitInEpoll() {
	s.Helper()
	waitsIn := func(tid int, calls ...uint64) bool {
		status := proctable.ReadStatus(tid)
		return status.Signals("SigPnd") == 0 && strings.HasPrefix(status["State"], "S") && slices.Contains(calls, waitingCall(tid).number)
	}
	programtest.Eventually(s, "it waits in epoll, and its other threads rest", func() bool {
		return waitsIn(s.pid, sysEpollWait, unix.SYS_EPOLL_PWAIT) &&
			!slices.ContainsFunc(proctable.Threads(s.pid), func(tid int) bool {
				return tid != s.pid && !waitsIn(tid, unix.SYS_FUTEX, unix.SYS_RESTART_SYSCALL, unix.SYS_EPOLL_PWAIT)
			})
	})
}

func TestBothEndsOfAConnectionAreReported(t *testing.T) {
	s := startSubject(t)
	s.follow()
	s.want("connect", "<nil>")
	if n := s.connections.Load(); n != 2 {
		t.Errorf("got %d reports", n)
	}
	s.unwanted.Store(true)
	s.want("connect", "<nil>")
	if s.waitEnded(); s.connections.Load() != 2 {
		t.Error("a connection was reported after the end")
	}
}

func TestOnlyCaughtSignalsInterrupt(t *testing.T) {
	s := startSubject(t)
	s.send("epoll")
	s.waitInEpoll()
	s.follow()
	s.waitInEpoll()
	s.signal(unix.SIGUSR1)
	s.waitInEpoll()
	s.want("epoll", "1 <nil>")

	s.waitInEpoll()
	s.signal(unix.SIGUSR2)
	s.wantAnswer("-1 interrupted system call")
	s.want("signal", unix.SIGUSR2.String())

	s.send("epoll")
	s.waitInEpoll()
	s.unwanted.Store(true)
	s.signal(unix.SIGUSR1)
	s.waitInEpoll()
	s.want("hello", "1 <nil>")
}

func TestTimersAreNotLate(t *testing.T) {
	s := startSubject(t)
	s.send("epoll for an hour")
	s.waitInEpoll()
	s.follow()
	s.wantAnswer("0 <nil>")
}

func TestWriteIsNotCut(t *testing.T) {
	s := startSubject(t)
	s.send("write")
	programtest.Eventually(t, "it writes", func() bool { return waitingCall(s.pid).args[2] == 1<<20 })
	s.follow()
	for range 1 << 19 {
		s.wantAnswer("x")
	}
}

func TestEndReleasesThreadsThatWait(t *testing.T) {
	s := startSubject(t)
	s.send("epoll")
	s.waitInEpoll()
	s.follow()
	s.waitInEpoll()
	s.follower.End()
	s.waitEnded()
	s.want("hello", "1 <nil>")
}

func TestSignalThatEndsTheTraceArrives(t *testing.T) {
	s := startSubject(t)
	s.follow()
	s.send("signal")
	s.unwanted.Store(true)
	s.signal(unix.SIGUSR2)
	s.wantAnswer(unix.SIGUSR2.String())
}

func TestForksAreTracedButNoOtherPrograms(t *testing.T) {
	s := startSubject(t)
	s.follow()
	s.want("child", "[TracerPid: 0]")
	s.want("fork", "true")
	s.want("exec", "TracerPid:\t0")
}

func TestParentWithoutHandlerIsReleased(t *testing.T) {
	s := startSubject(t)
	s.follow()
	s.want("ignored child", "0")
	s.follower.End()
	s.waitEnded()
	s.want("hello", "ok")
	s.follow()
	if tracer := proctable.ReadStatus(s.pid)["TracerPid"]; tracer != "0" {
		t.Errorf("the parent of an older child is traced by %s", tracer)
	}
}

func TestConflictsEndTheTrace(t *testing.T) {
	for _, command := range []string{"ptrace", "seccomp"} {
		s := startSubject(t)
		s.follow()
		s.want(command, "0")
	}
}

func TestLoadEndsTheTrace(t *testing.T) {
	unlimited := maxLoad
	defer func() { maxLoad = unlimited }()
	for command, limit := range map[string]load{
		"calls while traced":       {50, time.Hour},
		"connections while traced": {math.MaxInt, time.Microsecond},
	} {
		maxLoad = limit
		s := startSubject(t)
		s.follow()
		s.send(command)
		s.waitEnded()
		s.wantAnswer("ok")
	}
}

func TestExecDoesNotWaitForABlockedTracer(t *testing.T) {
	s := startSubject(t)
	seized := make(chan error)
	onSpareThread(func() {
		seized <- Request(unix.PTRACE_SEIZE, proctable.Threads(s.pid)[1], 0, 0)
		<-t.Context().Done()
	})
	if <-seized != nil {
		t.Skip("needs ptrace")
	}
	s.send("exec")
	programtest.Eventually(t, "it has run the other program", func() bool {
		reapThreads([]proctable.Process{{PID: s.pid}})
		return proctable.ReadStatus(s.pid).Exited()
	})
}

func TestStoppedSubjectStaysStopped(t *testing.T) {
	s := startSubject(t)
	s.follow()
	s.signal(unix.SIGSTOP)
	s.waitEnded()
	programtest.Eventually(t, "it is stopped", func() bool { return programtest.Stopped(s.pid) })
	s.signal(unix.SIGCONT)
	s.want("hello", "ok")
}

func TestSpareThreadIsNoParent(t *testing.T) {
	s := startSubject(t)
	for range 50 {
		tid := onSpareThread(func() {})
		programtest.Eventually(t, "the thread has ended", func() bool { return proctable.ReadStatus(tid).Exited() })
	}
	s.want("hello", "ok")
}
