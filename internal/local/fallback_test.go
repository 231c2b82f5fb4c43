package local

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/local/restart"
	"github.com/weir-run/weir/test/support/programtest"
)

// waitFallback waits until the last working version of f serves, and returns the cause that the status names.
func (s *fixture) waitFallback() (cause string) {
	s.t.Helper()
	eventually(s.t, "the fallback", func() string {
		v := s.fleet.Get(ref("f")).Function().FailedVersion
		cause = v.Cause
		if !v.FellBack {
			return fmt.Sprintf("%+v", v)
		}
		return ""
	})
	s.get(s.waitReplicas("f", 1)[0].Addr, "/")
	return cause
}

// startServer starts f, and waits until the Fleet has found it ready.
func (s *fixture) startServer() {
	s.t.Helper()
	s.scale("f", 1)
	eventually(s.t, "the start", func() string {
		if s.fleet.Get(ref("f")).StartedPodCount() == 0 {
			return "not yet"
		}
		return ""
	})
}

func serverStack(command string) string {
	return "functions: {f: {fprocess: " + command + ", environment: {mode: http}}}"
}

//test:slow
func TestVersionThatNeverListensIsGivenUp(t *testing.T) {
	t.Parallel()
	s := newFixture(t, serverStack(hello(t))).open()
	s.startServer()
	s.setMinTrialPatience(time.Second)
	s.reloadWith(serverStack("sleep 1000"))
	eventually(t, "the end of the trial", func() string {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.functions[ref("f")].fallback.Rejected == nil {
			return "not yet"
		}
		s.minTrialPatience = restart.MinPatience // for the fallback
		return ""
	})
	if cause := s.waitFallback(); cause != "it does not get ready" {
		t.Errorf("got the cause %q", cause)
	}
}

func (s *fixture) setMinTrialPatience(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.minTrialPatience = d
}

//test:slow
func TestFallbackStartsInItsOwnRelease(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions: {f: {fprocess: sh run.sh, directory: current, environment: {mode: http}}}")
	root := filepath.Dir(s.stack)
	deploy := func(release, script string) {
		link := filepath.Join(root, "current")
		_ = os.Remove(link)
		err := errors.Join(os.Mkdir(filepath.Join(root, release), 0o700), os.Symlink(release, link),
			programtest.WriteFile(filepath.Join(link, "run.sh"), []byte(script), 0o600))
		if err != nil {
			t.Fatal(err)
		}
	}
	deploy("one", "exec "+hello(t))
	s.open().startServer()
	deploy("two", "exit 1")
	if err := s.Reload(); err != nil {
		t.Fatal(err)
	}
	s.waitFallback()
}

// gunicorn opens its port before its workers load the application.
//
//test:slow
func TestVersionThatListensAndExitsIsGivenUp(t *testing.T) {
	t.Parallel()
	s := newFixture(t, serverStack(hello(t))).open()
	s.startServer()
	s.reloadWith(serverStack("timeout 1 " + hello(t)))
	s.waitFallback()
}

//test:slow
func TestScriptWithAMissingProgramIsGivenUp(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions: {f: {fprocess: cat, labels: {weir/max: 1}}}").open()
	s.startServer()
	s.reloadWith("functions: {f: {fprocess: missing-program, labels: {weir/max: 1}}}")
	if cause := s.waitFallback(); cause != "its command cannot be run" {
		t.Errorf("got the cause %q", cause)
	}
}

//test:slow
func TestVersionIsNotGivenUpWhileItsDependencyIsDown(t *testing.T) {
	t.Parallel()
	s := newFixture(t, serverStack(hello(t))).open()
	s.startServer()
	s.reloadWith("functions: {db: {fprocess: cat}, f: {fprocess: 'false', environment: {mode: http}, labels: {weir/depends-on: db}}}")
	s.waitFailure("BackOff")
	s.scale("db", 1)
	s.waitFallback()
}

func TestDirectoryOfTheFallbackIsFreeOnceTheNewVersionHasServed(t *testing.T) {
	t.Parallel()
	old, next := t.TempDir(), t.TempDir()
	stackIn := func(directory string) string {
		return "functions: {f: {fprocess: " + hello(t) + ", directory: " + directory + ", environment: {mode: http}}}"
	}
	s := newFixture(t, stackIn(old)).open()
	s.startServer()
	s.reloadWith(stackIn(next))
	s.waitReplicas("f", 1)
	s.waitServing(1)
	if !slices.Contains(s.DirectoriesInUse(), old) {
		t.Error("the fallback's directory is free before the first response")
	}
	s.fleet.Get(ref("f")).Pods()[0].MarkServed()
	if slices.Contains(s.DirectoriesInUse(), old) {
		t.Error("it is still in use after that")
	}
}
