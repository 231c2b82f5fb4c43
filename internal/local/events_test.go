package local

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

// complain is a shell command that says what a server says if its port is taken.
const complain = "echo metrics are off: Address already in use >&2; "

// newScriptFixture returns a fixture whose function f runs a script, in which $SERVER is testdata/functions/fixed.
func newScriptFixture(t *testing.T, script, environment string) *fixture {
	s := newFixture(t, fmt.Sprintf("functions:\n  f:\n    fprocess: sh f.sh\n    environment: {mode: http, SERVER: %s, %s}\n    annotations: {weir/max: 20}\n",
		programtest.Build(t, "testdata/functions/fixed"), environment))
	s.writeBeside("f.sh", script)
	return s
}

// writeBeside writes a file in the working directory of the replicas.
func (s *fixture) writeBeside(name, text string) {
	if err := os.WriteFile(filepath.Join(filepath.Dir(s.stack), name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

// wrapFwatchdog makes the replicas run shell commands before fwatchdog.
func (s *fixture) wrapFwatchdog(commands string) {
	s.writeBeside("wrapper", "#!/bin/sh\n"+commands+"\nexec "+s.fwatchdog+"\n")
	s.fwatchdog = filepath.Join(filepath.Dir(s.stack), "wrapper")
	if err := os.Chmod(s.fwatchdog, 0o700); err != nil {
		s.t.Fatal(err)
	}
}

// waitServing waits until the Fleet has found n replicas ready.
func (s *fixture) waitServing(n int) []function.Pod {
	s.t.Helper()
	programtest.Eventually(s.t, fmt.Sprint(n, " replicas serve"), func() bool { return s.fleet.Get(ref("f")).StartedPodCount() == n })
	return s.function().Pods
}

// waitExit returns the log of the provider after a replica has exited.
func (s *fixture) waitExit() string {
	s.t.Helper()
	programtest.Eventually(s.t, "a replica has exited", func() bool {
		return strings.Contains(s.log.String(), "ReplicaEnded") || strings.Contains(s.log.String(), "its first replica has")
	})
	return s.log.String()
}

//test:slow
func TestCrashAfterHarmlessPortWarning(t *testing.T) {
	t.Parallel()
	const serve = "$SERVER 127.0.0.1:$PORT; "
	for name, c := range map[string]struct {
		script, environment string
		replicas            int
	}{
		"before it listens": {script: complain + serve, replicas: 2},
		"after it listens":  {script: serve + complain, replicas: 2},
		"upstream_url":      {script: complain + serve, environment: "upstream_url: 'http://127.0.0.1:$PORT'", replicas: 2},
		"on another port":   {script: complain + "$SERVER " + programtest.FreeAddr(t) + "; ", replicas: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScriptFixture(t, c.script+"exit 3", c.environment)
			s.open().scale("f", c.replicas)
			words := strings.Fields(s.get(s.waitServing(c.replicas)[0].Addr, "/"))
			pid, err := strconv.Atoi(words[len(words)-1])
			if err != nil {
				t.Fatal(err)
			}
			kill(t, pid)
			if log := s.waitExit(); strings.Contains(log, "Its port") || s.function().Replicas != c.replicas {
				t.Errorf("after a crash: got %d replicas, want %d and no advice about a port", s.function().Replicas, c.replicas)
			}
		})
	}
}

func TestOldWatchdogIsNamed(t *testing.T) {
	t.Parallel()
	s := newScriptFixture(t, serveAtPort, "")
	s.wrapFwatchdog("unset WEIR_PARENT_PIPE; exec 3<&-")
	s.open().machine.MaxSilence = time.Millisecond
	s.scale("f", 1)
	programtest.Eventually(t, "weir warns", func() bool { return strings.Contains(s.log.String(), "probably too old") })
}

func TestFailedStartAfterWarningThatAnotherReplicaSurvives(t *testing.T) {
	t.Parallel()
	s := newScriptFixture(t, complain+"echo warned >&2; test -e broken && exit 3; exec $SERVER 127.0.0.1:$PORT", "").open()
	s.scale("f", 1)
	s.waitServing(1)
	programtest.Eventually(t, "weir has read the warning", func() bool { return strings.Contains(s.out.String(), "warned") })
	s.writeBeside("broken", "")
	s.scale("f", 2)
	if s.waitExit(); s.function().Spec.Max == 1 {
		t.Error("after a failed start of the second replica, the function is limited to one; want no limit")
	}
}

// Only events count: not what the handler prints, and not what a later fwatchdog may add to them.
func TestLinesLikeThoseOfFwatchdogAndUnknownEvents(t *testing.T) {
	t.Parallel()
	s := newScriptFixture(t, `for text in "Listening on port: $port" "forwarding requests to the handler at 127.0.0.1:1" printed; do
	echo "2026/01/02 03:04:05 $text" >&2
done
exec $SERVER 127.0.0.1:$PORT`, "prefix_logs: false")
	s.wrapFwatchdog(`printf '{"kind": "later", "port": 1, "more": []}\nno JSON\n{"kind": "serving", "port": "1"}\n' >&3`)
	s.open().scale("f", 2)
	programtest.Eventually(t, "two replicas have started, or only one may", func() bool {
		return strings.Count(s.out.String(), " printed\n") == 2 || strings.Contains(s.log.String(), "FixedPort")
	})
	if strings.Contains(s.log.String(), "FixedPort") {
		t.Fatal("the handler has printed a line about port 1: got a limit to one replica, want none")
	}
	s.waitServing(2)
}
