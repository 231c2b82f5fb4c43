package local

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/programtest"
)

// escapingHandler is a handler whose child processes leave its process group in several ways and
// ignore SIGTERM. One has an empty environment. The last argument of each contains the temporary
// directory, so that runningProcesses finds it.
const escapingHandler = `
trap '' TERM HUP INT
stay='trap "" TERM HUP INT; while :; do sleep 1; done'
setsid sh -c "$stay" "$TMPDIR/session" &
( (sh -c "$stay" "$TMPDIR/orphan") & )
setsid sh -c "(sh -c '$stay' $TMPDIR/both) &" "$TMPDIR/short"
env -i setsid "$(command -v sh)" -c "$stay" "$TMPDIR/bare" &
exec "$HELLO"
`

// escapingProcesses are the last arguments of the child processes.
var escapingProcesses = []string{"/session", "/orphan", "/both", "/bare"}

// newEscapingFixture returns a fixture with the escaping handler.
func newEscapingFixture(t *testing.T) *fixture {
	s := newFixture(t, "functions:\n  escape:\n    fprocess: sh escape.sh\n    environment: {mode: http, kill_grace: 1s, HELLO: "+hello(t)+"}\n")
	if err := os.WriteFile(filepath.Join(filepath.Dir(s.stack), "escape.sh"), []byte(escapingHandler), 0o600); err != nil {
		t.Fatal(err)
	}
	return s
}

// waitEscaped waits until n replicas have started all their processes.
func (s *fixture) waitEscaped(n int) {
	s.t.Helper()
	eventually(s.t, fmt.Sprintf("all processes of %d replicas", n), func() string {
		all := s.runningProcesses()
		for _, process := range append([]string{"hello"}, escapingProcesses...) {
			count := 0
			for _, p := range all {
				if strings.HasSuffix(strings.TrimSpace(p), process) {
					count++
				}
			}
			if count != n {
				return fmt.Sprintf("%d of %s in\n%s", count, process, strings.Join(all, "\n"))
			}
		}
		return ""
	})
}

// runHelper runs a Provider with two replicas of the escaping handler until it is killed.
func runHelper(stack, fwatchdog string) int {
	s := &fixture{t: new(testing.T), stack: stack, temp: filepath.Join(filepath.Dir(stack), "temp"), fwatchdog: fwatchdog}
	p, err := New(s.config())
	if err != nil {
		fmt.Println(err)
		return 1
	}
	f := fleet.New(fleet.Config{})
	go func() {
		<-f.Synced()
		if err := p.Scale(context.Background(), ref("escape"), 2, ""); err != nil {
			fmt.Println(err)
		}
		fmt.Println("scaled")
	}()
	if err := p.Run(context.Background(), f); err != nil {
		fmt.Println(err)
	}
	return 1
}

// startHelper runs this test binary as another instance of weir.
func (s *fixture) startHelper() *exec.Cmd {
	s.t.Helper()
	s.temp = filepath.Join(filepath.Dir(s.stack), "temp")
	if err := os.MkdirAll(s.temp, 0o700); err != nil {
		s.t.Fatal(err)
	}
	exe, err := os.Executable()
	if err != nil {
		s.t.Fatal(err)
	}
	cmd := exec.Command(exe, helperArg, s.stack, s.fwatchdog)
	out, err := cmd.StdoutPipe()
	if err != nil {
		s.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		s.checkNothingLeft()
	})
	lines := bufio.NewReader(out)
	if line, err := lines.ReadString('\n'); line != "scaled\n" {
		s.t.Fatalf("got output %q, %v, want scaled", line, err)
	}
	go func() { _, _ = io.Copy(io.Discard, lines) }()
	s.waitEscaped(2)
	return cmd
}

// runningPIDs returns the process IDs of runningProcesses.
func (s *fixture) runningPIDs() (all []int) {
	for _, p := range s.runningProcesses() {
		var pid int
		_, _ = fmt.Sscan(p, &pid)
		all = append(all, pid)
	}
	return all
}

// killUnrelated kills the processes that weir cannot find after their fwatchdog was killed, because
// they have an empty environment and another parent.
func (s *fixture) killUnrelated() {
	for _, p := range s.runningProcesses() {
		if strings.Contains(p, "/bare") {
			var pid int
			_, _ = fmt.Sscan(p, &pid)
			_ = unix.Kill(pid, unix.SIGKILL)
		}
	}
}

//test:slow
func TestKilledWeirLeavesNoProcesses(t *testing.T) {
	t.Parallel()
	s := newEscapingFixture(t)
	weir := s.startHelper()
	start := time.Now()
	kill(t, weir.Process.Pid)
	eventually(t, "the end of all processes", func() string { return strings.Join(s.runningProcesses(), "\n") })
	t.Logf("all processes have ended %v after weir was killed", time.Since(start).Round(10*time.Millisecond))
	newFixture(t, "functions:\n").openIn(s.temp) // removes the directory
}

// If weir and its fwatchdogs are killed, the next instance kills the remaining processes.
//
//test:slow
func TestNextInstanceCleansUp(t *testing.T) {
	t.Parallel()
	s := newEscapingFixture(t)
	weir := s.startHelper()
	watchdogs := s.watchdogPIDs("escape")
	for _, pid := range append(watchdogs, weir.Process.Pid) { // stop all first, so that none reacts to the end of another
		_ = unix.Kill(pid, unix.SIGSTOP)
	}
	for _, pid := range append(watchdogs, weir.Process.Pid) {
		kill(t, pid)
	}
	_ = weir.Wait() // until then it holds the lock of its directory
	newFixture(t, "functions:\n").openIn(s.temp)
	s.killUnrelated()
	eventually(t, "the end of all processes", func() string { return strings.Join(s.runningProcesses(), "\n") })
}

// openIn starts the Provider with the temporary directory of another fixture.
func (s *fixture) openIn(temp string) {
	s.temp = temp
	s.open()
}

//test:slow
func TestKilledReplicaLeavesNoProcesses(t *testing.T) {
	t.Parallel()
	s := newEscapingFixture(t).open()
	s.scale("escape", 2)
	pods := s.waitReplicas("escape", 2)
	s.waitEscaped(2)
	before := s.runningPIDs()
	victim := s.watchdogPIDs("escape")[0]
	name, _, _ := strings.Cut(processVariable(victim, "TMPDIR")[len(s.temp)+1:], ".")
	name = filepath.Base(name)
	kill(t, victim)
	var after []function.Pod
	eventually(t, "a new process", func() string {
		after = s.fleet.Get(ref("escape")).Function().Pods
		for i := range after {
			switch same := after[i].UID == pods[i].UID; {
			case after[i].Name != pods[i].Name:
				return fmt.Sprintf("%+v", after)
			case after[i].Name == name && same, after[i].Addr == "":
				return fmt.Sprintf("%+v", after[i])
			case after[i].Name != name && !same:
				t.Fatalf("the other replica was restarted: %+v", after)
			}
		}
		return ""
	})
	s.killUnrelated()
	remaining := 0
	for _, pid := range s.runningPIDs() {
		if slices.Contains(before, pid) {
			remaining++
		}
	}
	// The other replica has fwatchdog, hello and three of the four processes, and short-lived
	// processes of the shells.
	if remaining < 5 || remaining > 10 {
		t.Errorf("got %d of %d earlier processes, want 5 to 10:\n%s", remaining, len(before), strings.Join(s.runningProcesses(), "\n"))
	}
	if !strings.Contains(s.log.String(), name+": ended with signal: killed") {
		t.Errorf("the log does not report the killed replica:\n%s", s.log.String())
	}
}

func processVariable(pid int, name string) string {
	for line := range strings.SplitSeq(processInfo(pid), "\n") {
		if value, ok := strings.CutPrefix(line, name+"="); ok {
			return value
		}
	}
	return ""
}

//test:slow
func TestStopFinishesRequests(t *testing.T) {
	t.Parallel()
	slow := programtest.Build(t, "testdata/functions/slow")
	s := newFixture(t, "functions:\n  slow:\n    fprocess: "+slow+"\n    environment: {mode: http}\n").open()
	s.scale("slow", 1)
	addr := s.waitReplicas("slow", 1)[0].Addr
	s.get(addr, "/?ms=0")
	response := make(chan string, 1)
	go func() { response <- s.get(addr, "/?ms=2000") }()
	eventually(t, "a running request", func() string {
		if body := s.get(s.fleet.Get(ref("slow")).Function().Pods[0].MetricsAddr, "/metrics"); !strings.Contains(body, "\nhttp_requests_in_flight 1") {
			return "no request is running"
		}
		return ""
	})
	s.stop()
	if body := <-response; !strings.HasPrefix(body, "2s later") {
		t.Errorf("got response %q", body)
	}
}
