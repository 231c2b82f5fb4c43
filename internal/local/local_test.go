package local

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/programtest"
)

// A replica inherits only some variables of weir, and has its own temporary directory.
func TestReplicaEnvironment(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions:\n  env:\n    fprocess: env\n    environment: {cgi_headers: false, port_of_handler: 'at $PORT', LANG: C}\n  pwd:\n    fprocess: pwd\n").open()
	s.scale("env", 2)
	s.scale("pwd", 1)
	seen := map[string]bool{}
	for _, pod := range s.waitReplicas("env", 2) {
		env := map[string]string{}
		for line := range strings.Lines(s.get(pod.Addr, "/")) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
			env[name] = value
		}
		for name, want := range map[string]string{
			"PATH": os.Getenv("PATH"), "HOME": "/", "LANG": "C", "port_of_handler": "at " + env["PORT"], "WEIR_BASIC_AUTH_PASSWORD": "", "OPENFAAS_NAME": "env",
		} {
			if env[name] != want {
				t.Errorf("%s: got %q, want %q", name, env[name], want)
			}
		}
		for name := range env {
			if !slices.Contains([]string{"PATH", "HOME", "LANG", "TMPDIR", "PORT", "port", "metrics_port", "listen_address", "port_of_handler", program.ReplicaVariable, "OPENFAAS_NAME", "healthcheck_interval", "cgi_headers", "fprocess", "_"}, name) {
				t.Errorf("got variable %s=%s, want it removed", name, env[name])
			}
		}
		for _, name := range []string{"PORT", "port", "metrics_port", program.ReplicaVariable} {
			if env[name] == "" || seen[env[name]] {
				t.Errorf("got %s=%q, want a unique value", name, env[name])
			}
			seen[env[name]] = true
		}
		if _, err := os.Stat(filepath.Join(env[program.ReplicaVariable], ".lock")); err != nil || env["TMPDIR"] != s.temp {
			t.Errorf("temporary directory %s: %v", env["TMPDIR"], err)
		}
	}
	want, err := filepath.EvalSymlinks(filepath.Dir(s.stack))
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.TrimSpace(s.get(s.waitReplicas("pwd", 1)[0].Addr, "/")); got != want {
		t.Errorf("got working directory %s, want that of the stack file, %s", got, want)
	}
}

func TestReplicaListensOnLoopbackOnly(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions:\n  f: {fprocess: cat, environment: {WATCHDOG_LISTEN_ADDRESS: 0.0.0.0, listen_address: 0.0.0.0}}\n").open()
	s.scale("f", 1)
	pod := s.waitReplicas("f", 1)[0]
	for _, addr := range []string{pod.Addr, pod.MetricsAddr} {
		_, port, _ := net.SplitHostPort(addr)
		l, err := net.Listen("tcp4", "127.0.0.2:"+port) // fails if the replica listens on all addresses
		if err != nil {
			t.Errorf("%s: %v", addr, err)
			continue
		}
		_ = l.Close()
	}
}

// A handler must not inherit descriptors of weir.
func TestReplicaDescriptors(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions:\n  ls: {fprocess: ls /proc/self/fd}\n").open()
	s.scale("ls", 1)
	// ls opens descriptor 3 for the directory.
	if got := strings.Fields(s.get(s.waitReplicas("ls", 1)[0].Addr, "/")); !slices.Equal(got, []string{"0", "1", "2", "3"}) {
		t.Errorf("got descriptors %v, want 0 to 3", got)
	}
}

func TestOutputPrefix(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions:\n  f:\n    fprocess: sh -c 'echo one line >&2; cat'\n").open()
	s.scale("f", 1)
	s.get(s.waitReplicas("f", 1)[0].Addr, "/")
	eventually(t, "the handler's line", func() string {
		for line := range strings.Lines(s.out.String()) {
			if strings.HasPrefix(line, "f-1 | ") && strings.HasSuffix(line, "one line\n") {
				return ""
			}
		}
		return s.out.String()
	})
	for line := range strings.Lines(s.out.String()) {
		if !strings.HasPrefix(line, "f-1 | ") {
			t.Errorf("got line %q, want the prefix f-1", line)
		}
	}
}

//test:slow
func TestCrashLoop(t *testing.T) {
	t.Parallel()
	s := newFixture(t, `functions:
  crash:
    fprocess: sh -c 'echo error before the exit >&2; exit 3'
    environment: {mode: http}
  missing:
    fprocess: ./not-there
    environment: {mode: http}
  fine:
    fprocess: cat
`).open()
	for _, name := range []string{"crash", "missing", "fine"} {
		s.scale(name, 1)
	}
	for _, want := range []string{
		`msg="crash-1: ended with exit status 3 after`, "the next one starts in 1s", "the next one starts in 2s",
		"error before the exit", "event=ReplicaEnded", "missing-1: ended with exit status 127",
	} {
		eventually(t, want, func() string {
			if log := s.log.String(); !strings.Contains(log, want) {
				return log
			}
			return ""
		})
	}
	s.waitReplicas("fine", 1)
	// /system/function/NAME shows the reason and the last exit.
	eventually(t, "the pod's reason and last exit", func() string {
		pods := s.fleet.Get(ref("crash")).Function().Pods
		if len(pods) != 1 || pods[0].Reason != "BackOff" ||
			!strings.Contains(pods[0].LastExit, "ended with exit status 3 after") || !strings.Contains(pods[0].LastExit, "error before the exit") {
			return fmt.Sprintf("%+v", pods)
		}
		return ""
	})
	eventually(t, "the failure, without the output", func() string {
		if pod := s.fleet.Get(ref("crash")).Function().Pods[0]; pod.Failure != "BackOff (ended with exit status 3)" {
			return fmt.Sprintf("%+v", pod)
		}
		return ""
	})
	if pods := s.fleet.Get(ref("fine")).Function().Pods; len(pods) != 1 || pods[0].Reason != "" || pods[0].LastExit != "" {
		t.Errorf("running replica: got %+v, want no reason and no exit", pods)
	}
	// A waiting replica stays a pod without an address. It can be stopped at once.
	if pods := s.fleet.Get(ref("crash")).Function().Pods; len(pods) != 1 || pods[0].Name != "crash-1" {
		t.Errorf("got pods %+v, want crash-1", pods)
	}
	s.scale("crash", 0)
	s.waitReplicas("crash", 0)
}

func TestMissingPrograms(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions: {f: {fprocess: cat}}")
	s.open(func(c *Config) { c.Fwatchdog = "/not/there" })
	s.scale("f", 1)
	want := "f-1: start /not/there in " + filepath.Dir(s.stack) + ": no such file or directory"
	eventually(t, want, func() string {
		if log := s.log.String(); !strings.Contains(log, want) {
			return log
		}
		return ""
	})

	cfg := s.config()
	cfg.TempDir = "/not/there"
	p, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Run(t.Context(), fleet.New(fleet.Config{})); err == nil || !strings.Contains(err.Error(), "TMPDIR") {
		t.Errorf("Run without a temporary directory: got %v, want an error with TMPDIR", err)
	}
	if err := p.Wake(t.Context(), ref("f"), 1); !errors.Is(err, function.ErrUnavailable) {
		t.Errorf("Wake: got %v, want ErrUnavailable", err)
	}
}

// If another program takes a port before the replica listens, the replica starts with other ports.
//
//test:slow
func TestPortTakenBeforeStart(t *testing.T) {
	if _, err := os.Stat("/bin/bash"); err != nil {
		t.Skip(err)
	}
	s := newFixture(t, "functions:\n  f:\n    fprocess: cat\n    environment: {MARK: "+filepath.Join(t.TempDir(), "mark")+"}\n")
	wrapper := filepath.Join(t.TempDir(), "wrapper")
	script := "#!/bin/bash\nif mkdir $MARK 2>/dev/null; then PORT=$metrics_port " + hello(t) + " &\n" +
		"until (exec 3<>/dev/tcp/127.0.0.1/$metrics_port) 2>/dev/null; do sleep 0.05; done; fi\nexec " + programtest.BuildFwatchdog(t) + "\n"
	if err := programtest.WriteFile(wrapper, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	s.open(func(c *Config) { c.Fwatchdog = wrapper })
	s.scale("f", 1)
	s.waitReplicas("f", 1)
	if log := s.log.String(); strings.Contains(log, "ReplicaEnded") {
		t.Error(log)
	}
	programtest.Eventually(t, "the log says that a port was taken", func() bool { return strings.Contains(s.out.String(), "address already in use") })
}

//test:slow
func TestTwentyReplicas(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions:\n  many:\n    fprocess: "+hello(t)+"\n    environment: {mode: http}\n").open()
	start := time.Now()
	s.scale("many", 20)
	pods := s.waitReplicas("many", 20)
	listenTime := time.Since(start)
	responses := map[string]bool{}
	for _, pod := range pods {
		responses[s.get(pod.Addr, "/")] = true
	}
	t.Logf("20 replicas listen after %v, and have responded after %v", listenTime.Round(time.Millisecond), time.Since(start).Round(time.Millisecond))
	if len(responses) != 20 {
		t.Errorf("got responses from %d handlers, want 20: %v", len(responses), responses)
	}
	s.scale("many", 3)
	s.waitReplicas("many", 3)
	eventually(t, "the end of 17 replicas", func() string {
		if n := len(s.watchdogPIDs("many")); n != 3 {
			return fmt.Sprint(n, " run")
		}
		return ""
	})
}

func TestReplicaLimits(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions:\n  a: {fprocess: cat, labels: {weir/max: 3}}\n  b: {fprocess: cat}\n  c: {fprocess: cat}\n")
	s.open(func(c *Config) { c.MaxReplicas = 5 })
	s.scale("a", 4)
	s.waitReplicas("a", 3)
	s.scale("b", 4)
	s.waitReplicas("b", 2)
	for _, want := range []string{"4 replicas requested, the maximum is 3", "4 replicas requested, but all functions together may have 5, and have 3 already"} {
		if !strings.Contains(s.log.String(), want) {
			t.Errorf("the log does not contain %q:\n%s", want, s.log.String())
		}
	}
	for what, err := range map[string]error{
		"wake":  s.Wake(t.Context(), ref("c"), 1),
		"scale": s.Scale(t.Context(), ref("b"), 3, ""),
	} {
		if !errors.Is(err, function.ErrNoCapacity) {
			t.Errorf("%s above MaxReplicas: got %v, want ErrNoCapacity", what, err)
		}
	}
	s.scale("b", 1)
	if err := s.Wake(t.Context(), ref("c"), 1); err != nil {
		t.Error(err)
	}
	s.waitReplicas("c", 1)
}

// A replica that does not stop within its timeout is killed with all its processes.
//
//test:slow
func TestStoppedReplicaIsKilledAfterTimeout(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions:\n  f:\n    fprocess: "+hello(t)+"\n    environment: {mode: http, shutdown_timeout: 0, kill_grace: 0}\n").open()
	s.scale("f", 1)
	s.get(s.waitReplicas("f", 1)[0].Addr, "/")
	if err := unix.Kill(s.watchdogPIDs("f")[0], unix.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	s.scale("f", 0)
	s.waitReplicas("f", 0)
	if !strings.Contains(s.log.String(), "replica killed") {
		t.Error(s.log.String())
	}
}

// greetingStack returns a stack file whose replicas have GREETING in their environment.
func greetingStack(t *testing.T, greeting string) string {
	return "functions:\n  f:\n    fprocess: " + hello(t) + "\n    environment: {mode: http, GREETING: " + greeting + "}\n    annotations: {weir/max: 3}\n"
}

//test:slow
func TestReload(t *testing.T) {
	t.Parallel()
	s := newFixture(t, greetingStack(t, "one")+"  old: {fprocess: cat}\n").open()
	s.scale("f", 2)
	s.scale("old", 1)
	before := s.waitReplicas("f", 2)
	s.waitReplicas("old", 1)

	// Invalid files change nothing.
	s.write(greetingStack(t, "two") + "  new: {fproces: cat}\n")
	if err := s.Reload(); err == nil || !strings.Contains(err.Error(), s.stack+":6: new.fproces") {
		t.Errorf("Reload of an invalid file: got %v", err)
	}
	if err := os.Remove(s.stack); err != nil {
		t.Fatal(err)
	}
	if err := s.Reload(); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Reload of a missing file: got %v, want ErrNotExist", err)
	}
	s.waitReplicas("old", 1)
	if now := s.waitReplicas("f", 2); now[0].UID != before[0].UID || now[1].UID != before[1].UID {
		t.Error("replicas were replaced after an invalid Reload")
	}

	// At least two replicas must be ready during the whole update.
	s.write(greetingStack(t, "two") + "  new: {fprocess: cat}\n")
	lowest := 2
	done := make(chan struct{})
	ctx, stop := context.WithCancel(t.Context())
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			changed := s.fleet.Changed()
			n := 0
			for _, pod := range s.fleet.Get(ref("f")).Function().Pods {
				if pod.Ready && !pod.Stopping {
					n++
				}
			}
			lowest = min(lowest, n)
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}()
	if err := s.Reload(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "two new replicas", func() string {
		pods := s.fleet.Get(ref("f")).Function().Pods
		if len(pods) != 2 {
			return fmt.Sprintf("%d pods", len(pods))
		}
		for _, pod := range pods {
			if pod.UID == before[0].UID || pod.UID == before[1].UID || !pod.Ready {
				return fmt.Sprintf("%+v", pods)
			}
		}
		return ""
	})
	stop()
	<-done
	if lowest < 2 {
		t.Errorf("got only %d ready replicas during the update, want 2", lowest)
	}
	for _, pid := range s.watchdogPIDs("f") {
		if got := processVariable(pid, "GREETING"); got != "two" {
			t.Errorf("GREETING: got %q, want two", got)
		}
	}
	if s.fleet.Get(ref("old")) != nil || s.fleet.Get(ref("new")) == nil {
		t.Error("the old function still exists, or the new one does not")
	}
	eventually(t, "the end of the deleted function's processes", func() string {
		if n := len(s.watchdogPIDs("old")); n > 0 {
			return fmt.Sprint(n)
		}
		return ""
	})
	if n := s.fleet.Get(ref("f")).Function().Replicas; n != 2 {
		t.Errorf("got %d requested replicas, want 2", n)
	}
}

// If the new replicas fail, the old ones stay until a later Reload succeeds.
//
//test:slow
func TestReloadWithFailingReplicas(t *testing.T) {
	t.Parallel()
	s := newFixture(t, greetingStack(t, "one")).open()
	s.scale("f", 2)
	before := s.waitReplicas("f", 2)
	s.write("functions: {f: {fprocess: sh -c 'exit 1', environment: {mode: http}, annotations: {weir/max: 3}}}")
	if err := s.Reload(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "two failures of the new replica", func() string {
		if log := s.log.String(); !strings.Contains(log, "the next one starts in 2s") {
			return log
		}
		return ""
	})
	for i, pod := range s.fleet.Get(ref("f")).Function().Pods[:2] {
		if pod.UID != before[i].UID || pod.Stopping {
			t.Errorf("got pod %+v, want the old one %+v", pod, before[i])
		}
		s.get(pod.Addr, "/")
	}
	s.write(greetingStack(t, "two"))
	if err := s.Reload(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "replicas with the newest settings", func() string {
		for _, pid := range s.watchdogPIDs("f") {
			if got := processVariable(pid, "GREETING"); got != "two" {
				return fmt.Sprintf("GREETING is %q", got)
			}
		}
		return ""
	})
	s.waitReplicas("f", 2)
}

// An invalid label is reported when it is added or changed.
func TestInvalidLabelsAreReportedOnce(t *testing.T) {
	t.Parallel()
	stack := func(max string) string { return "functions: {a: {fprocess: cat, labels: {weir/max: " + max + "}}}" }
	s := newFixture(t, stack("lots")).open()
	for _, max := range []string{"lots", "lots", "more", "more", "5"} {
		s.write(stack(max))
		if err := s.Reload(); err != nil {
			t.Fatal(err)
		}
	}
	if n := strings.Count(s.log.String(), "event=BadSetting"); n != 2 {
		t.Errorf("got %d reports, want 2:\n%s", n, s.log.String())
	}
	if fn := s.fleet.Get(ref("a")).Function(); fn.Spec.Max != 5 || len(fn.InvalidSettings) != 0 {
		t.Errorf("got %+v, want max 5 and no invalid settings", fn)
	}
}

func TestScheduleOfOpenFaaSGetsAWarning(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions:\n  a:\n    fprocess: cat\n    annotations:\n      topic: cron-function\n      schedule: 0 2 * * *\n").open()
	if log := s.log.String(); strings.Count(log, "other-tools.md") != 1 || !strings.Contains(log, ":6") {
		t.Errorf("want one warning about line 6:\n%s", log)
	}
}

// The sample stack file runs without changes.
//
//test:slow
func TestSampleStack(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	for _, name := range []string{"hello", "wc", "slow"} {
		path := programtest.Build(t, "testdata/functions/"+name)
		to := filepath.Join(root, "bin", "functions", name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o700), os.Link(path, to)); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile("../../testdata/stack.yaml")
	if err != nil {
		t.Fatal(err)
	}
	s := newFixture(t, "")
	s.stack = filepath.Join(root, "testdata", "stack.yaml")
	if err := os.Mkdir(filepath.Dir(s.stack), 0o700); err != nil {
		t.Fatal(err)
	}
	s.write(string(text))
	s.open()
	for name, want := range map[string]string{"hello": "Hello, world", "slow": "1ms later"} {
		s.scale(name, 1)
		if body := s.get(s.waitReplicas(name, 1)[0].Addr, "/?ms=1"); !strings.HasPrefix(body, want) {
			t.Errorf("%s: got response %q, want %q", name, body, want)
		}
	}
	s.scale("wc", 1)
	resp, err := http.Post("http://"+s.waitReplicas("wc", 1)[0].Addr, "", strings.NewReader("two words\nand three more"))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var body bytes.Buffer
	if _, err := body.ReadFrom(resp.Body); err != nil || strings.Join(strings.Fields(body.String()), " ") != "1 5 24" {
		t.Errorf("wc: got response %q, %v", body.String(), err)
	}
	http.DefaultClient.CloseIdleConnections()
}

// Measures the time from Scale until fwatchdog listens, and until its handler has responded.
func BenchmarkWake(b *testing.B) {
	s := newFixture(b, "functions:\n  f:\n    fprocess: "+hello(b)+"\n    environment: {mode: http}\n").open()
	var listening, response time.Duration
	n := 0
	for b.Loop() {
		start := time.Now()
		s.scale("f", 1)
		addr := s.waitReplicas("f", 1)[0].Addr
		listening += time.Since(start)
		s.get(addr, "/")
		response += time.Since(start)
		n++
		b.StopTimer()
		s.scale("f", 0)
		s.waitReplicas("f", 0)
		b.StartTimer()
	}
	b.ReportMetric(float64(listening.Milliseconds())/float64(n), "ms-to-listen")
	b.ReportMetric(float64(response.Milliseconds())/float64(n), "ms-to-answer")
}
