package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/programtest"
)

var waitTimeout = programtest.WaitTimeout

// helperArg is the first argument that makes the test binary call runHelper.
const helperArg = "as-weir"

func TestMain(m *testing.M) {
	if len(os.Args) > 2 && os.Args[1] == helperArg {
		os.Exit(runHelper(os.Args[2], os.Args[3]))
	}
	os.Exit(m.Run())
}

func hello(t testing.TB) string { return programtest.Build(t, "testdata/functions/hello") }

// fixture is a stack file with its Provider.
type fixture struct {
	t     testing.TB
	stack string
	temp  string
	log   programtest.Log // of the provider
	out   programtest.Log // of the replicas
	// fwatchdog is the program of the replicas.
	fwatchdog string
	*Provider
	fleet *fleet.Fleet
	stop  func()
}

// newFixture writes a stack file. open starts its Provider.
func newFixture(t testing.TB, stack string) *fixture {
	t.Helper()
	s := &fixture{t: t, stack: filepath.Join(t.TempDir(), "stack.yaml"), temp: t.TempDir(), stop: func() {}, fwatchdog: programtest.BuildFwatchdog(t)}
	s.write(stack)
	return s
}

func (s *fixture) write(stack string) {
	s.t.Helper()
	if err := programtest.WriteFile(s.stack, []byte(stack), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s *fixture) config() Config {
	return Config{
		Stack: s.stack, Namespace: "default", Fwatchdog: s.fwatchdog,
		Environ: []string{"PATH=" + os.Getenv("PATH"), "HOME=/", "WEIR_BASIC_AUTH_PASSWORD=secret"},
		TempDir: s.temp, Output: &s.out,
		Log: slog.New(slog.NewTextHandler(&s.log, &slog.HandlerOptions{Level: slog.LevelDebug})),
	}
}

func (s *fixture) open(change ...func(*Config)) *fixture {
	s.t.Helper()
	cfg := s.config()
	for _, c := range change {
		c(&cfg)
	}
	p, err := New(cfg)
	if err != nil {
		s.t.Fatal(err)
	}
	s.Provider, s.fleet = p, fleet.New(fleet.Config{Log: cfg.Log, Probe: &fleet.Prober{Log: cfg.Log}})
	ctx, cancel := context.WithCancel(context.Background())
	result := make(chan error, 1)
	var fleetRun sync.WaitGroup
	fleetRun.Go(func() { _ = s.fleet.Run(ctx) })
	go func() { result <- p.Run(ctx, s.fleet) }()
	stopped := false
	s.stop = func() {
		if stopped {
			return
		}
		stopped = true
		cancel()
		if err := <-result; err != nil {
			s.t.Errorf("Run: %v", err)
		}
		fleetRun.Wait()
		s.checkNothingLeft()
		if s.t.Failed() {
			s.t.Logf("log:\n%s\noutput:\n%s", s.log.String(), s.out.String())
		}
	}
	s.t.Cleanup(s.stop)
	select {
	case <-s.fleet.Synced():
	case <-time.After(waitTimeout):
		s.t.Fatal("the Provider is not synced")
	}
	return s
}

// checkNothingLeft checks that no process and no directory remains.
func (s *fixture) checkNothingLeft() {
	s.t.Helper()
	defer func() {
		for _, pid := range s.runningPIDs() { // if the test has failed
			_ = unix.Kill(pid, unix.SIGKILL)
		}
	}()
	eventually(s.t, "the end of all processes", func() string { return strings.Join(s.runningProcesses(), "\n") })
	if left, _ := filepath.Glob(filepath.Join(s.temp, "*")); len(left) != 0 {
		s.t.Errorf("got %v in the temporary directory, want nothing", left)
	}
}

// runningProcesses returns all processes that have the fixture's temporary directory in their
// command or environment: the replicas and their descendants.
func (s *fixture) runningProcesses() (found []string) {
	for _, p := range proctable.All() {
		pid := p.PID
		if text := processInfo(pid); strings.Contains(text, s.temp+"/") && pid != os.Getpid() {
			command, _, _ := strings.Cut(text, "\n")
			found = append(found, fmt.Sprintf("%d %s", pid, command))
		}
	}
	return found
}

// processInfo returns the command of a process, and below it the environment. A zombie has neither.
func processInfo(pid int) string {
	command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	environ, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	return strings.ReplaceAll(string(command), "\x00", " ") + "\n" + strings.ReplaceAll(string(environ), "\x00", "\n")
}

// watchdogPIDs returns the process IDs of a function's fwatchdogs.
func (s *fixture) watchdogPIDs(name string) (pids []int) {
	for _, p := range proctable.DescendantsOf(os.Getpid()) {
		pid := p.PID
		text := processInfo(pid)
		if strings.HasPrefix(text, s.fwatchdog+" ") && strings.Contains(text, "\nTMPDIR="+s.temp+"/") && strings.Contains(text, "/"+name+"-") {
			pids = append(pids, pid)
		}
	}
	return pids
}

// eventually waits until problem returns "".
func eventually(t testing.TB, what string, problem func() string) {
	t.Helper()
	programtest.WaitFor(t, what, func() error {
		if text := problem(); text != "" {
			return errors.New(text)
		}
		return nil
	})
}

func ref(name string) function.Ref { return function.Ref{Name: name, Namespace: "default"} }

func (s *fixture) scale(name string, n int) {
	s.t.Helper()
	if err := s.Scale(context.Background(), ref(name), n, ""); err != nil {
		s.t.Fatal(err)
	}
}

// waitReplicas waits until exactly n replicas are ready and none is stopping.
func (s *fixture) waitReplicas(name string, n int) []function.Pod {
	s.t.Helper()
	var pods []function.Pod
	eventually(s.t, fmt.Sprintf("%d replicas of %s", n, name), func() string {
		pods = s.fleet.Get(ref(name)).Function().Pods
		if len(pods) != n {
			return fmt.Sprintf("%d pods", len(pods))
		}
		for _, p := range pods {
			if p.Addr == "" || !p.Ready || p.Stopping {
				return fmt.Sprintf("%+v", p)
			}
		}
		return ""
	})
	return pods
}

// get sends requests to a pod until it responds with 200, and returns the body.
func (s *fixture) get(addr, path string) (body string) {
	s.t.Helper()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: waitTimeout}
	eventually(s.t, "a response of "+addr, func() string {
		resp, err := client.Get("http://" + addr + path)
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if err != nil {
			return err.Error()
		}
		body = string(text)
		if resp.StatusCode != http.StatusOK {
			return resp.Status + " " + body
		}
		return ""
	})
	return body
}

func kill(t testing.TB, pid int) {
	t.Helper()
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
}
