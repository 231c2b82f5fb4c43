package main_test

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// job fails until the file "open" exists, so its calls wait through the event and the restart.
const maintainedStack = `functions:
  running: {fprocess: sh run.sh, secrets: [key]}
  asleep: {fprocess: sh run.sh, secrets: [key], annotations: {weir/zero: "true"}}
  built: {lang: bash-streaming, handler: ./built, annotations: {weir/zero: "true"}}
  job:
    fprocess: cat ../../open
    annotations: {com.openfaas.retry.attempts: "1000", com.openfaas.retry.min_wait: 200ms, com.openfaas.retry.max_wait: 200ms}
`

// maintained is a weir up that a shell has started in current, a link to a release. The fields say what it should be using.
type maintained struct {
	*program
	home                      string
	release, secret, password string
}

func newMaintained(t *testing.T) *maintained {
	p := newProgram(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t), "WEIR_BASIC_AUTH_PASSWORD=")
	m := &maintained{p, p.Dir, "one", "first", programtest.WeirPassword}
	p.Write("password", m.password)
	for _, release := range []string{"one", "two"} {
		p.Write("releases/"+release+"/stack.yaml", maintainedStack)
		p.Write("releases/"+release+"/.secrets/key", m.secret)
		p.Write("releases/"+release+"/run.sh", "echo "+release+` $(cat "$WEIR_SECRETS_DIR/key")`)
		p.Write("releases/"+release+"/built/handler.sh", "echo "+release)
	}
	m.moveLink("one")
	p.Env = append(p.Env, "PWD="+m.path("current"), "WEIR_BASIC_AUTH_PASSWORD_FILE="+m.path("password"))
	p.Args = []string{"up"}
	return m
}

func (m *maintained) path(name string) string { return filepath.Join(m.home, name) }

func (m *maintained) start() {
	m.Dir = m.path("current")
	m.Launch()
	m.Dir = m.home
	m.Ready()
}

func (m *maintained) moveLink(release string) {
	m.release = release
	if err := errors.Join(os.Symlink("releases/"+release, m.path("next")), os.Rename(m.path("next"), m.path("current"))); err != nil {
		m.t.Fatal(err)
	}
}

func (m *maintained) remove(pattern string) {
	paths, _ := filepath.Glob(m.path(pattern))
	if len(paths) == 0 {
		m.t.Fatalf("nothing matches %s", pattern)
	}
	for _, path := range paths {
		m.Until(path+" is removed", func() bool { return os.RemoveAll(path) == nil }) // weir may be writing to it
	}
}

func loginHeader(password string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("admin:"+password))
}

func (m *maintained) checkBehavior() {
	m.t.Helper()
	for _, name := range []string{"running", "asleep"} {
		m.waitResponse("/function/"+name, "", m.release+" "+m.secret+"\n")
	}
	m.waitResponse("/function/built", "", m.release+"\n")
	m.Until("the password opens the store", func() bool { return m.get("/system/async-store", loginHeader(m.password)).code() == http.StatusOK })
	for _, wrong := range []string{"", programtest.WeirPassword} {
		if wrong != m.password {
			m.get("/system/functions", loginHeader(wrong)).check(m.t, http.StatusUnauthorized)
		}
	}
}

// After each event, a weir that has kept running behaves like one that was restarted, and every accepted call runs.
// Add a row for anything that weir reads or creates only once.
//
//test:slow
func TestMaintenanceNeedsNoRestart(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*maintained){
		"tmp emptied":   func(m *maintained) { m.remove("tmp/*") },
		"cache deleted": func(m *maintained) { m.remove(".cache") },
		"link moved": func(m *maintained) {
			m.moveLink("two")
			m.Signal(syscall.SIGHUP)
			m.checkBehavior()
			m.remove("releases/one")
		},
		"secrets rotated": func(m *maintained) {
			m.secret, m.password = "second", "another password"
			m.Write("current/.secrets/key", m.secret)
			m.Write("password", m.password+"\n")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMaintained(t)
			m.start()
			m.waitStore()
			m.waitResponse("/function/running", "", "one first\n")
			calls := []string{m.submitAccepted("job", "before")}
			event(m)
			m.checkBehavior()
			calls = append(calls, m.submitAccepted("job", "after"))
			m.stopGracefully()
			m.Write("open", "")
			m.start()
			m.checkBehavior()
			for _, id := range calls {
				if call := m.waitEnded(id); call.State != storage.StateSucceeded {
					t.Errorf("got %+v", call)
				}
			}
		})
	}
}

//test:slow
func TestNatsPasswordRotatesAndStatusExplainsTheOutage(t *testing.T) {
	t.Parallel()
	const users = "authorization {user: weir, password: %s}"
	nats := newNats(t, "single", fmt.Sprintf(users, "first"))
	p := newLocal(t, "functions: {f: {fprocess: 'false', annotations: {com.openfaas.retry.attempts: '1'}}}\n",
		"WEIR_NATS_URL="+nats.URL, "WEIR_NATS_USER=weir", "WEIR_NATS_PASSWORD_FILE=nats-password")
	p.Write("nats-password", "wrong")
	p.Launch().Ready()
	c := newTerminal(t, p.Dir)
	waitStatus := func(text string) {
		t.Helper()
		p.Until("weir status says "+text, func() bool {
			out, _ := c.command("status").CombinedOutput()
			return strings.Contains(string(out), text)
		})
	}
	const cause = "it rejects these credentials"
	waitStatus(cause)
	if r := p.get("/async-call/x"); r.code() != http.StatusServiceUnavailable || strings.Contains(r.text, cause) {
		t.Errorf("without the password: %d %s", r.code(), r.text)
	}
	p.Write("nats-password", "first")
	p.waitStore()

	nats.Reconfigure(fmt.Sprintf(users, "first"), fmt.Sprintf(users, "second"))
	p.WaitLog("cannot reconnect to the store")
	waitStatus(cause)
	p.Write("nats-password", "second")
	p.WaitLog("reconnected to the store")
	p.waitEnded(p.submitAccepted("f", ""))
	waitStatus("1 dead letter")
}
