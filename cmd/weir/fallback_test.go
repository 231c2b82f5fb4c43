package main_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// site is weir up with the server f, which has one copy. Its command is a script that starts the handler of the tests.
type site struct {
	*program
	// working is the text of a script that starts.
	working string
}

const brokenScript = "echo x >>attempts; echo a module is missing >&2; exit 1"

// startSite returns when version one has answered.
func startSite(t *testing.T, annotations string) *site {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	s := &site{program: newLocal(t, siteStack("sh one.sh", "one", annotations)), working: "exec " + self}
	s.Env = append(s.Env, "WEIR_PROVIDER=", "WEIR_STACK=")
	s.Args = []string{"up"}
	s.Write("one.sh", s.working)
	s.Write("two.sh", brokenScript)
	s.Launch().Ready()
	s.checkVersion("one")
	return s
}

func siteStack(command, version, annotations string) string {
	return fmt.Sprintf("functions:\n  f: {fprocess: %s, environment: {mode: http, %s: 1, VERSION: %s}, annotations: {%s}}\n", command, handlerMark, version, annotations)
}

// deploy returns when weir has read the stack.
func (s *site) deploy(stack string) {
	s.awaitReload(func() { s.Write("stack.yaml", stack) })
}

func (s *site) awaitReload(cause func()) {
	before := strings.Count(s.Log.String(), "stack reloaded")
	cause()
	s.Until("the stack is reloaded", func() bool { return strings.Count(s.Log.String(), "stack reloaded") > before })
}

func (s *site) checkVersion(version string) {
	s.t.Helper()
	s.get("/function/f/env").check(s.t, http.StatusOK, "VERSION="+version)
}

func (s *site) attempts() int {
	text, _ := os.ReadFile(filepath.Join(s.Dir, "attempts"))
	return strings.Count(string(text), "x")
}

//test:slow
func TestBrokenVersionFailsNoRequest(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"sh two.sh", "missing-program"} {
		t.Run(command, func(t *testing.T) {
			s := startSite(t, "")
			s.deploy(siteStack(command, "two", ""))
			s.checkVersion("one")
			s.waitStatus(newTerminal(t, s.Dir), "f", "the last working one serves", "the new version does not start (its process exits)", "kill -HUP")
			s.deploy(siteStack("sh one.sh", "three", ""))
			s.checkVersion("three")
			if s.showsFailedVersion("f") {
				t.Error("the status still shows the failure")
			}
		})
	}
}

//test:slow
func TestBrokenVersionIsTriedAgainOnlyOnRequest(t *testing.T) {
	s := startSite(t, "")
	s.deploy(siteStack("sh two.sh", "two", ""))
	s.checkVersion("one")
	before := s.attempts()
	s.deploy(siteStack("sh two.sh", "two", "") + "  other: {fprocess: cat}\n")
	s.checkVersion("one")
	if s.attempts() != before || !s.showsFailedVersion("f") {
		t.Error("the change of another function has paused the server, or has hidden its failure")
	}
	s.Write("two.sh", s.working)
	s.awaitReload(func() { s.Signal(syscall.SIGHUP) })
	s.checkVersion("two")
}

//test:slow
func TestBrokenVersionAtZeroFallsBack(t *testing.T) {
	const zero = "weir/zero: true, weir/zero-after: 1s"
	s := startSite(t, zero)
	s.Until("it is at zero", func() bool { return strings.Contains(s.get("/system/function/f").text, `"replicas":0,`) })
	s.deploy(siteStack("sh two.sh", "two", zero))
	s.checkVersion("one")
	s.waitStatus(newTerminal(t, s.Dir), "f", "the last working one starts with the next request")
	s.checkVersion("one")
}

//test:slow
func TestScriptSavedInPlaceStartsOnceItIsRepaired(t *testing.T) {
	s := startSite(t, "")
	s.Write("one.sh", brokenScript)
	s.deploy(siteStack("sh one.sh", "two", ""))
	s.waitStatus(newTerminal(t, s.Dir), "f", "no replica serves", "The last working version does not start either")
	s.Write("one.sh", s.working)
	s.Until("the new version serves", func() bool { return strings.Contains(s.get("/function/f/env").text, "VERSION=two") })
}

//test:slow
func TestVersionThatFailsOnceIsNotGivenUp(t *testing.T) {
	s := startSite(t, "")
	s.Write("two.sh", "[ -e attempts ] && "+s.working+"\n"+brokenScript)
	s.deploy(siteStack("sh two.sh", "two", ""))
	s.checkVersion("two")
}

//test:slow
func TestExitDuringARequestBringsNoOldVersionBack(t *testing.T) {
	s := startSite(t, "")
	s.Write("two.sh", "echo x >>attempts; "+s.working)
	s.deploy(siteStack("sh two.sh", "two", ""))
	for i := range 3 {
		s.Until("the new version starts", func() bool { return s.attempts() > i })
		s.request(http.MethodPost, "/function/f/crash", "").check(t, http.StatusBadGateway)
	}
	s.checkVersion("two")
}

//test:slow
func TestLastWorkingVersionGetsTheNewLabels(t *testing.T) {
	s := startSite(t, "")
	s.deploy(siteStack("sh two.sh", "two", "weir/keys: none"))
	s.waitStatus(newTerminal(t, s.Dir), "f", "the last working one serves")
	s.get("/function/f").check(t, http.StatusUnauthorized)
}
