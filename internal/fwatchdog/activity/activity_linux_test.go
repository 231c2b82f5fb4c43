package activity

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/sockdiag"
	"github.com/weir-run/weir/test/support/programtest"
)

// puppet is a Python that runs one line at a time, and does nothing in between.
type puppet struct {
	WatchedHandler
	t   *testing.T
	in  io.Writer
	out *bufio.Scanner
}

func startPuppet(t *testing.T, dir string) *puppet {
	cmd := exec.CommandContext(t.Context(), "python3", "-Suc", "import sys\nfrom socket import *\nfrom fcntl import *\n"+
		"for line in sys.stdin: result = ''; exec(line); print(repr(result))")
	cmd.Dir, cmd.Stderr = dir, t.Output()
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Skip("needs python3: ", err)
	}
	t.Cleanup(func() { cmd.Wait() })
	return &puppet{t: t, in: in, out: bufio.NewScanner(out), WatchedHandler: WatchedHandler{
		Processes:   func() []proctable.Process { return []proctable.Process{{PID: cmd.Process.Pid}} },
		Dials:       func() (int64, int64) { return 0, 0 },
		ServedPort:  func() uint16 { return 0 },
		CheckedFrom: func(uint16) bool { return false },
		CheckTime:   func() time.Duration { return 0 },
		Checking:    func() bool { return false },
		Listeners:   new(KnownListeners),
	}}
}

func (p *puppet) do(line string) (result string) {
	p.t.Helper()
	if fmt.Fprintln(p.in, line); !p.out.Scan() {
		p.t.Fatalf("%s has failed", line)
	}
	return p.out.Text()
}

func (p *puppet) pause() *WakeWatcher {
	k := &WakeWatcher{WatchedHandler: p.WatchedHandler}
	k.HasWaitingClient()
	k.Watch()
	p.t.Cleanup(k.Close)
	return k
}

// wantClient checks that staying awake and waking agree.
func (p *puppet) wantClient(what string, want bool) {
	p.t.Helper()
	m := Meter{WatchedHandler: p.WatchedHandler}
	m.BeginPeriod()
	defer m.EndPeriod()
	use, k := m.Measure(), p.pause()
	if arrival, _ := k.checkNewTraffic(); (use.Kind == BusyKindPort) != want || (k.reason+arrival != "") != want {
		p.t.Errorf("%s: the handler stays awake for %q, and wakes for %q", what, use.Text, k.reason+arrival)
	}
}

func wantKnock(t *testing.T, k *WakeWatcher) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), programtest.WaitTimeout)
	defer cancel()
	var tick <-chan time.Time
	if !canUsePidfdGetfd() {
		tick = time.After(0)
	}
	if reason, err := k.Wait(ctx.Done(), tick); !strings.Contains(reason, " to its ") {
		t.Errorf("the handler wakes for %q, %v", reason, err)
	}
}

//test:slow
func TestWhoIsAClient(t *testing.T) {
	if err := new(sockdiag.Client).EachUnix(true, func(sockdiag.UnixSocket) {}); err != nil {
		t.Skip("needs unix_diag: ", err)
	}
	for name, c := range map[string]struct{ family, address string }{
		"TCP": {"AF_INET", "('127.0.0.1', 0)"}, "path": {"AF_UNIX", "'door'"}, "abstract": {"AF_UNIX", "''"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			server, client := startPuppet(t, dir), startPuppet(t, dir)
			listen := "l = socket(" + c.family + "); l.bind(" + c.address + "); l.listen(); result = l.getsockname()"
			address := server.do(listen)
			connect := "c = socket(" + c.family + "); c.connect(" + address + "); c.send(b'x')"

			server.do(connect + "; own = l.accept()")
			server.wantClient("its own connection", false)
			client.do(connect)
			server.wantClient("a client in the queue", true)
			server.do("a = l.accept()[0]; a.recv(1)")
			server.wantClient("a client", true)
			client.do("c.shutdown(SHUT_WR)")
			server.do("a.recv(1)")
			server.wantClient("a client that has closed its half", true)
			client.do("c.close()")
			server.wantClient("an abandoned connection", false)

			m := Meter{WatchedHandler: server.WatchedHandler}
			m.BeginPeriod()
			for deadline := time.Now().Add(programtest.WaitTimeout); canUsePidfdGetfd() && m.Measure().Kind != BusyKindPort; {
				if time.Now().After(deadline) {
					t.Fatal("short connections are not noticed")
				}
				fmt.Fprint(server.in, "b = l.accept()[0]; b.recv(1); b.close()\n")
				client.do(connect + "; c.recv(1); c.close()")
				server.out.Scan()
			}
			m.EndPeriod()

			k := server.pause()
			client.do(connect + "; c.close()")
			wantKnock(t, k)
			server.wantClient("an abandoned connection in the queue", false)

			k = &WakeWatcher{WatchedHandler: server.WatchedHandler}
			k.HasWaitingClient()
			client.do(connect + "; c.close()") // while the memory is being saved
			k.Watch()
			defer k.Close()
			wantKnock(t, k)

			server.do("import os; assert os.get_blocking(l.fileno()); l.close()")
			client.do("assert socket(" + c.family + ").connect_ex(" + address + "), 'the listener is still open'")
		})
	}
}

func TestLockThatFollowsOneFromTheStartIsNew(t *testing.T) {
	p := startPuppet(t, t.TempDir())
	p.do("first = open('job', 'w'); flock(first, LOCK_EX)")
	locks := WatchLocks(p.Processes())
	p.do("second = open('job', 'w'); first.close(); flock(second, LOCK_EX)")
	locks.update(p.Processes())
	if got := locks.busyReason(p.Processes()); got.Kind != BusyKindLock {
		t.Errorf("got %+v", got)
	}
}

func TestWhatIsATransaction(t *testing.T) {
	dir := t.TempDir()
	p := startPuppet(t, dir)
	p.do("import sqlite3, struct; pid = open('pid', 'w'); flock(pid, LOCK_EX)")
	locks := WatchLocks(p.Processes())
	for _, step := range []struct {
		line  string
		later time.Duration
		want  bool
	}{
		{"f = open('job', 'w')", 0, false}, // the lock on pid is from the start
		{"flock(f, LOCK_EX)", 9 * time.Minute, true},
		{"flock(f, LOCK_UN)", 0, false},
		{"lockf(f, LOCK_EX)", time.Minute, true},
		{"f = open('ofd', 'w'); fcntl(f, F_OFD_SETLK, struct.pack('hhqqq', F_WRLCK, 0, 0, 0, 0))", 0, true},
		{"pass", 10 * time.Minute, false},
		{"sql = sqlite3.connect('db', isolation_level=None).execute; sql('pragma synchronous=off'); sql('create table t(x)')", 0, false},
		{"sql('begin'); sql('select * from t').fetchall()", time.Minute, true},
		{"sql('insert into t values(1)')", time.Hour, true},
		{"sql('commit'); sql('pragma journal_mode=wal').fetchall(); sql('insert into t values(1)')", 0, false},
		{"sql('begin'); sql('select * from t').fetchall()", time.Minute, true},
		{"sql('insert into t values(1)')", time.Hour, true},
		{"sql('commit')", 0, false},
	} {
		p.do(step.line)
		locks.update(p.Processes())
		for lock, held := range locks.held {
			held.since = held.since.Add(-step.later)
			locks.held[lock] = held
		}
		if got := locks.busyReason(p.Processes()); (got.Kind == BusyKindLock) != step.want {
			t.Errorf("%s after %s: got %+v", step.later, step.line, got)
		}
	}

	p.Locks = locks
	k := p.pause()
	fmt.Fprintln(startPuppet(t, dir).in, "flock(open('pid'), LOCK_SH)")
	programtest.WaitFor(t, "the other program waits", func() error {
		if got := locks.busyReason(p.Processes()); got.Kind != BusyKindLock {
			return fmt.Errorf("got %+v", got)
		}
		return nil
	})
	if reason, _ := k.Wait(nil, time.After(0)); !strings.Contains(reason, "waits for its lock") {
		t.Errorf("the handler wakes for %q", reason)
	}
}
