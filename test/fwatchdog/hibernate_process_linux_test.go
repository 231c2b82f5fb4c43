package fwatchdog_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/test/support/programtest"
)

// A handler that hibernates stays an ordinary process.

type waiter struct{ pid, signaled, disturbed int }

// waiters returns the response of "subject waiters" by the name of the call.
func (w subject) waiters() map[string]waiter {
	w.t.Helper()
	r, all := w.do("GET", "/", ""), map[string]waiter{}
	for line := range strings.Lines(r.body) {
		var name string
		var one waiter
		if _, err := fmt.Sscan(line, &name, &one.pid, &one.signaled, &one.disturbed); err != nil {
			w.t.Fatalf("response %d %q: %v", r.StatusCode, r.body, err)
		}
		all[name] = one
	}
	return all
}

//test:race
//test:slow
func TestHibernationDeliversSignalsAfterwards(t *testing.T) {
	t.Parallel()
	w := startSubject(t, "waiters")
	all := w.waiters()
	for round := 1; round <= programtest.Rounds(1, 2, 200) && !t.Failed(); round++ {
		w.waitHibernated()
		w.waiters() // a cycle without a signal
		w.waitHibernated()
		for _, one := range all {
			sendSignal(t, one.pid, unix.SIGUSR1)
		}
		for name, one := range w.waiters() {
			if one.signaled != round {
				t.Errorf("%s has returned for %d of %d signals", name, one.signaled, round)
			}
			// Many programs take EINTR for an error, as does the example in epoll(7). On arm64, it cannot always be hidden.
			call, _, _ := strings.Cut(name, "+")
			if one.disturbed > 0 && (runtime.GOARCH == "amd64" || !slices.Contains([]string{"epoll_wait", "sigwaitinfo", "recv"}, call)) {
				t.Errorf("%s has failed with EINTR, without a signal", name)
			}
		}
	}
}

// signalUntilSaved repeats the signal if the handler hibernates again before it has had a turn.
func (w subject) signalUntilSaved(send func()) {
	w.t.Helper()
	sentAt := 0.0
	eventually(w.t, "the handler saves", func() bool {
		if n := w.metric(hibernationsOK); n > sentAt {
			send()
			sentAt = n
		}
		return w.saved() != ""
	})
}

//test:slow
func TestHibernatedHandlerSaves(t *testing.T) {
	t.Parallel()
	for _, traits := range []string{"", "worker zombie", "daemon"} {
		t.Run("SIGTERM to fwatchdog/"+traits, func(t *testing.T) {
			t.Parallel()
			w := startSubject(t, "counter "+traits)
			pid := w.count(1)
			if w.waitHibernated(); w.count(2) != pid {
				t.Error("another process has responded")
			}
			w.waitHibernated()
			processes := programtest.Descendants(w.Pid())
			w.Signal(sigterm)
			w.wantExit(0)
			w.wantSaved("2")
			wantGone(t, processes)
		})
	}
	t.Run("SIGTERM to the handler", func(t *testing.T) {
		t.Parallel()
		w := startSubject(t, "counter")
		pid := w.count(1)
		w.waitHibernated()
		w.signalUntilSaved(func() { _ = unix.Kill(pid, sigterm) })
		w.wantSaved("1")
	})
	t.Run("Ctrl-C", func(t *testing.T) {
		t.Parallel()
		cmd := subjectCommand(t)
		started, terminal := startOnTerminal(t, cmd, subjectSettings(cmd, "counter")...)
		started.Dir = cmd.Dir
		w := subject{started.ready()}
		w.count(1)
		w.waitHibernated()
		w.signalUntilSaved(func() { terminal.Write([]byte{3}) })
		w.wantSaved("1")
	})
	t.Run("hibernate_timeout", func(t *testing.T) {
		t.Parallel()
		w := startSubject(t, "counter", "hibernate_timeout=100ms")
		eventually(t, "the handler saves", func() bool { return w.saved() == "0" })
		w.count(1)
		eventually(t, "the handler saves again", func() bool { return w.saved() == "0 1" })
		if n := w.logLines("stopping the handler", "hibernate_timeout"); n != 2 {
			t.Errorf("the log has %d stops, want 2", n)
		}
	})
}

//test:race
//test:slow
func TestHibernationRacesTheShutdown(t *testing.T) {
	t.Parallel()
	for round := range programtest.Rounds(2, 4, 200) {
		t.Run("", func(t *testing.T) {
			w := startSubject(t, "counter worker")
			pid := w.count(1)
			var waking *pending
			if round%2 == 0 {
				eventually(t, "the handler is held", func() bool { return isTraced(pid) })
			} else {
				w.waitHibernated()
				waking = w.begin("GET", "/uncounted", "")
			}
			time.Sleep(rand.N(5 * time.Millisecond)) // aims at the way down or up
			w.Signal(sigterm)
			w.wantExit(0)
			w.wantSaved("1")
			if waking != nil {
				waking.result() // it may have come too late
			}
		})
	}
}

// A thread that calls execve takes the ID of the first thread, also while it is being held.
//
//test:race
//test:slow
func TestHibernationRacesExec(t *testing.T) {
	t.Parallel()
	w := startSubject(t, "counter exec", "handler_idle_timeout=2ms")
	// On arm64, hibernation needs a thread that waits in a system call, and this handler rarely has one.
	stopped := func() bool {
		return runtime.GOARCH == "arm64" && strings.Contains(w.Log.String(), "does not come to rest")
	}
	for round := range programtest.Rounds(5, 20, 1000) {
		eventually(t, "the handler hibernates", func() bool { return w.metric(hibernatedBytes) > 0 || stopped() })
		if stopped() {
			if r := w.do("GET", "/", ""); r.StatusCode != 200 {
				t.Fatalf("response %d %q after the stop", r.StatusCode, r.body)
			}
			return
		}
		w.count(round + 1)
	}
	w.waitProcesses(2)
}

//test:slow
func TestHibernationEndsForOwnPorts(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		host            string // of a second port
		early, halfOpen bool
	}{
		"first port":                      {},
		"second port":                     {host: "127.0.0.1"},
		"IPv6":                            {host: "::1"},
		"earlier connection":              {host: "127.0.0.1", early: true},
		"earlier connection, with IPv6":   {host: "::1", early: true},
		"earlier connection, half closed": {host: "127.0.0.1", early: true, halfOpen: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd, port, trait := subjectCommand(t), fmt.Sprint(programtest.FreePort(t)), ""
			if c.host != "" {
				trait = "port=" + c.host + ":" + port
				needTrait(t, cmd, trait)
			}
			w := startSubjectBy(t, cmd, "counter "+trait)
			address := w.handler
			if c.host != "" {
				address = net.JoinHostPort(c.host, port)
			}
			pid := w.count(1)
			w.waitHibernated()
			before := w.metric(hibernationsOK)
			conn, err := net.Dial("tcp", address)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if c.early {
				eventually(t, "the handler hibernates again", func() bool { return w.metric(hibernationsOK) > before })
			}
			conn.SetDeadline(time.Now().Add(programtest.WaitTimeout))
			if io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n"); c.halfOpen {
				conn.(*net.TCPConn).CloseWrite()
			}
			if got, err := io.ReadAll(conn); !strings.HasSuffix(string(got), fmt.Sprint("\n", pid, " 2")) {
				t.Fatalf("response %q, %v", got, err)
			}
			w.WaitLog("awake for a connection to its port " + address[strings.LastIndex(address, ":")+1:])
		})
	}
}

// Containers forbid the call with which fwatchdog waits for connections, and a systemd unit may kill for it.
//
//test:slow
func TestHibernationEndsWithoutPidfd(t *testing.T) {
	t.Parallel()
	for _, filter := range []string{"forbid", "kill-at"} {
		t.Run(filter, func(t *testing.T) {
			t.Parallel()
			cmd := subjectCommand(t)
			needTrait(t, cmd, "seccomp")
			cmd.Path, cmd.Args = cmd.Dir+"/subject", []string{"subject", filter, fmt.Sprint(unix.SYS_PIDFD_GETFD), cmd.Path}
			w := startSubjectBy(t, cmd, "counter")
			w.waitHibernated()
			conn, err := net.Dial("tcp", w.handler)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			w.WaitLog("awake for a connection")
		})
	}
}

func TestHibernationOutlastsChecks(t *testing.T) {
	t.Parallel()
	for _, readyPath := range []string{"", "/ready"} {
		t.Run("ready_path="+readyPath, func(t *testing.T) {
			t.Parallel()
			w := startSubject(t, "counter", "ready_path="+readyPath, "exempt_probe_paths=/healthz")
			pid := w.count(1)
			w.waitHibernated()
			wakes := w.metric(wakesOK)
			for over := after(200 * time.Millisecond); !over(); time.Sleep(50 * time.Millisecond) {
				for _, p := range [][]string{{"/_/ready"}, {"/_/health"}, {"/healthz"}, {"/", "User-Agent: kube-probe/1.33"}, {"/metrics", "User-Agent: Prometheus/3"}} {
					wantStatus(t, w.do("GET", p[0], "", p[1:]...), 200)
				}
				probe := exec.Command(fwatchdogPath(t), "-run-healthcheck")
				probe.Env = []string{"TMPDIR=" + w.Dir}
				if out, err := probe.CombinedOutput(); err != nil {
					t.Errorf("exec probe: %v: %s", err, out)
				}
			}
			if line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); !strings.HasSuffix(string(line), "subject\x00counter\x00") {
				t.Errorf("ps would show %q, %v", line, err)
			}
			w.wantMetric(wakesOK, wakes)
			w.wantMetric("watchdog_ready", 1)
			w.count(2)
		})
	}
}
