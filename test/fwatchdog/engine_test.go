package fwatchdog_test

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// These tests are about what container engines do: they drop capabilities, pass on SIGWINCH and run health checks.

// otherUser is a command that does nothing, as a user whom startWithoutCapKill may not signal.
const otherUser = "setpriv --reuid 12000 sh -c 'echo other user >&2; exec sleep 600'"

// startWithoutCapKill starts fwatchdog as root with --cap-drop ALL --cap-add SETUID. script is the handler.
func startWithoutCapKill(t *testing.T, script string, env ...string) *fwatchdog {
	t.Helper()
	if out, err := exec.Command("setpriv", "--bounding-set", "-all,+setuid", "setpriv", "--reuid", "12000", "true").CombinedOutput(); err != nil {
		t.Skipf("needs root and setpriv: %v %s", err, out)
	}
	file := filepath.Join(t.TempDir(), "handler")
	writeFile(t, file, script)
	return startCommand(t, exec.Command("setpriv", "--bounding-set", "-all,+setuid", fwatchdogPath(t)), append(env, "fprocess=sh "+file)...)
}

// waitOtherUser waits until otherUser runs, and kills it at the end of the test.
func (w *fwatchdog) waitOtherUser() {
	w.t.Helper()
	w.WaitLog("other user\n")
	for _, p := range programtest.Descendants(w.Pid()) {
		w.t.Cleanup(p.Kill)
	}
}

func TestDeniedSignalsAreErrors(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"handler": "exec " + otherUser, "behind a wrapper": "trap '' HUP; " + otherUser + "; true", "daemon": "setsid " + otherUser + " &",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startWithoutCapKill(t, script, "mode=http", "kill_grace=1h")
			w.waitOtherUser()
			if name != "daemon" {
				programtest.Eventually(t, "the reload fails", func() bool {
					w.Signal(syscall.SIGHUP)
					return strings.Contains(w.Log.String(), `cannot send the signal "hangup"`)
				})
			}
			w.Signal(sigterm)
			w.wantExit(1)
			if w.logLines(`"terminated"`, "CAP_KILL") == 0 {
				t.Error("want an error for SIGTERM that names the capability")
			}
		})
	}
}

func TestDeniedSignalAfterTimeoutFreesSlot(t *testing.T) {
	t.Parallel()
	w := startWithoutCapKill(t, "exec "+otherUser, "mode=streaming", "exec_timeout=1h", "write_timeout=1h").ready()
	p := w.begin("GET", "/", "")
	w.waitOtherUser()
	p.cancel() // stops the process as a timeout does
	w.WaitLog("CAP_KILL")
	w.waitMetric("http_requests_in_flight", 0)
	w.Signal(sigterm)
	w.wantExit(1)
}

// A handler that cannot be stopped after a failed wake-up is not started a second time, and serves once it listens.
//
//test:slow
func TestDeniedSignalAfterFailedWake(t *testing.T) {
	t.Parallel()
	first := filepath.Join(t.TempDir(), "first")
	w := startWithoutCapKill(t, fmt.Sprintf("mkdir %s && exec %s\nexec %s", first, child(t, "http"), otherUser),
		"mode=http", "handler_idle_timeout=50ms", "exec_timeout=1s")
	w.WaitLog("the handler sleeps")
	eventually(t, "a start gets as far as the other user", func() bool { return w.status("/") >= 502 && strings.Contains(w.Log.String(), "other user\n") })
	w.waitOtherUser()
	w.WaitLog("CAP_KILL")
	server := exec.Command(child(t, "http"))
	server.Env = []string{"LISTEN=" + w.handler, "RECORD=" + w.recorded}
	programtest.Start(t, server)
	w.waitStatus("/", 200)
	w.Signal(sigterm)
	w.wantExit(1)
	if n := w.logLines("other user\n"); n != 1 {
		t.Errorf("%d copies, want 1", n)
	}
}

// test/system/programs has the real Apache, and servers for which SIGWINCH has a meaning.
func TestResizeStopsOnlyApache(t *testing.T) {
	t.Parallel()
	for setting, stops := range map[string]bool{
		"WITH=nothing":                                              false,
		"HTTPD_PREFIX=/usr/local/apache2":                           true,
		"APACHE_CONFDIR=/etc/apache2":                               true,
		"fprocess=sh -c 'sleep 600; exec apache2ctl -D FOREGROUND'": true,
	} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			command := exec.Command(fwatchdogPath(t))
			command.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // no terminal
			w := startCommand(t, command, signalHandler(t, setting)...)
			w.WaitLog("Forking")
			w.Signal(syscall.SIGWINCH)
			if !stops {
				w.WaitLog("ignoring SIGWINCH")
				w.ready().Signal(sigterm)
			}
			w.wantExit(0)
			if w.logLines("handler SIGWINCH") > 0 || (w.logLines("SIGWINCH: no new connections") > 0) != stops {
				t.Errorf("want a drain: %t, and no SIGWINCH for the handler", stops)
			}
		})
	}
}

func healthcheck(t testing.TB, env ...string) (passed bool, output string) {
	cmd := exec.Command(fwatchdogPath(t), "-run-healthcheck")
	cmd.Env = env
	out, err := cmd.CombinedOutput()
	return err == nil, string(out)
}

//test:slow
func TestHealthcheckFollowsReadiness(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"lock file", "lock file and ready_path", "unwritable", "unwritable and ready_path", "suppress_lock"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, port := t.TempDir(), strconv.Itoa(programtest.FreePort(t))
			gate, hasLock := filepath.Join(dir, "gate"), strings.HasPrefix(name, "lock file")
			env := []string{"TMPDIR=" + dir, "port=" + port}
			if strings.HasPrefix(name, "unwritable") {
				env = []string{"TMPDIR=/dev/null/tmp", "WATCHDOG_PORT=" + port, "WATCHDOG_LISTEN_ADDRESS=127.0.0.1"}
			}
			settings := []string{"mode=http", "port=" + port, "handler_idle_timeout=50ms", "healthcheck_interval=1h", "suppress_lock=" + strconv.FormatBool(name == "suppress_lock")}
			if strings.HasSuffix(name, "ready_path") {
				settings = append(settings, "fprocess="+child(t, "http"), "ready_path=/file?name="+gate)
			} else {
				settings = append(settings, fmt.Sprintf("fprocess=sh -c 'until [ -e %s ]; do sleep 0.05; done; exec %s'", gate, child(t, "http")))
			}
			w := start(t, slices.Concat(settings, env)...)
			want := func(passed bool, reason string) {
				t.Helper()
				if ok, out := healthcheck(t, env...); ok != passed || !strings.Contains(out, reason) {
					t.Errorf("passed: %t, %q; want %t, %q", ok, out, passed, reason)
				}
			}
			w.WaitLog("Forking")
			if strings.HasSuffix(name, "ready_path") {
				w.WaitLog("is stopped after") // it listens
			}
			want(false, "has not been ready")
			if _, err := os.Stat(filepath.Join(dir, ".lock")); (err == nil) != hasLock {
				t.Errorf("lock file during the start: %v", err)
			}
			writeFile(t, gate, "")
			w.WaitLog("the handler sleeps")
			want(true, "")
			w.Signal(sigterm)
			eventually(t, "the check fails during the drain", func() bool { ok, _ := healthcheck(t, env...); return !ok })
			w.ForceStop(sigterm)
			if w.logLines("waking the handler") > 0 {
				t.Error("the check has woken the handler")
			}
		})
	}
}

// Without a sleep and without probes, fwatchdog itself must request ready_path.
func TestHealthcheckNeedsNoOtherProbe(t *testing.T) {
	t.Parallel()
	w := start(t, "mode=http", "fprocess="+child(t, "http"), "ready_path=/")
	eventually(t, "the check passes", func() bool {
		ok, _ := healthcheck(t, "TMPDIR="+w.Dir, "port="+strconv.Itoa(w.Port))
		return ok
	})
}

func TestHealthcheckIsNotFooledByAnotherServer(t *testing.T) {
	t.Parallel()
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		maps.Copy(w.Header(), r.Header)
		fmt.Fprint(w, "OK")
	}))
	defer other.Close()
	address, _ := url.Parse(other.URL)
	if ok, out := healthcheck(t, "TMPDIR="+t.TempDir(), "port="+address.Port()); ok || out != "unable to find lock file.\n" {
		t.Errorf("passed: %t, %q", ok, out)
	}
}
