package main_test

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// newRun returns weir run on any port; it is not started yet.
func newRun(t *testing.T, args ...string) *program {
	env := []string{"WEIR_FWATCHDOG=" + programtest.BuildFwatchdog(t)}
	if slices.Contains(args, "--port") { // the dashboard would take a port nearby, which another test may have reserved
		env = append(env, "WEIR_DASHBOARD_LISTEN=127.0.0.1:0")
	}
	p := newProgram(t, env...)
	p.Args = append([]string{"run", "--name", "f"}, args...)
	return p
}

var printedURL = regexp.MustCompile(`API +(http://([^/]+))/function/(?s:.*)Login`)

// launchRun starts weir run, and takes its address from what it prints.
func (p *program) launchRun() *program {
	p.t.Helper()
	p.Launch().Until("weir run prints its URLs", func() bool { return printedURL.MatchString(p.Log.String()) })
	found := printedURL.FindStringSubmatch(p.Log.String())
	p.URL, p.Addr = found[1], found[2]
	return p
}

func fixedServer(t *testing.T) string { return programtest.Build(t, "testdata/functions/fixed") }

func TestRunScalesToZeroAndBack(t *testing.T) {
	t.Parallel()
	address := programtest.FreeAddr(t)
	p := newRun(t, "--idle", "1s", "--", "sh", "-c", "echo hello there; "+fixedServer(t)+" "+address+"; true").launchRun()
	first := p.get("/function/f")
	first.check(t, http.StatusOK, "from process")
	p.WaitLog("scaled to zero")
	second := p.get("/function/f")
	if second.check(t, http.StatusOK); first.text == second.text {
		t.Error("the first process still runs")
	}
	p.Signal(syscall.SIGHUP) // as when the terminal is closed
	if code, log := p.Wait(), p.Log.String(); code != 0 || !strings.Contains(log, "f-1 | hello there\n") ||
		strings.Contains(log, "one replica") || strings.Contains(log, "level=") || strings.Count(log, "\n") > 20 {
		t.Errorf("exit code %d", code)
	}
}

//test:slow
func TestRunPrintsFailuresAndChanges(t *testing.T) {
	t.Parallel()
	p := newRun(t, "--mode", "serializing", "sh", "-c", `echo "GET /fake - 500" >&2; grep -q good`).launchRun()
	p.request("POST", "/function/f/good", "good").check(t, http.StatusOK)
	p.request("POST", "/function/f/bad", "bad").check(t, http.StatusInternalServerError)
	p.WaitLog("f-1 | POST /bad - 500")
	p.Signal(syscall.SIGINT)
	p.Wait()
	log := p.Log.String()
	if strings.LastIndex(log, "/fake") > strings.Index(log, "/bad") {
		t.Error("the failed request is printed before the command's output, want it after")
	}
	for text, want := range map[string]int{
		"weir | starting\n": 1, "f-1 | GET /fake - 500\n": 2, "POST /bad": 1, "weir | stopping;": 1, "/good": 0, "Listening": 0,
	} {
		if got := strings.Count(log, text); got != want {
			t.Errorf("after a good request, a bad one and Ctrl-C, the output has %q %d times, want %d", text, got, want)
		}
	}
}

func TestRunPassesArgumentsAndEnvironment(t *testing.T) {
	t.Parallel()
	p := newRun(t, "--mode", "streaming", "--max_inflight", "2", "sh", "-c", `cat; printf '[%s]' "$@"; echo; pwd; env`, "-", "a b", "", `it's "\`, "*", "$HOME", "--name")
	user := []string{"DATABASE_URL=postgres://$PORT", "mode=dev", "port=1", "fprocess=false", "exec_timeout=soon", "WATCHDOG_MODE=x"}
	p.Env = append(p.Env, user...)
	r := p.launchRun().request("POST", "/function/f", "body")
	r.check(t, http.StatusOK, append(user, `body[a b][][it's "\][*][$HOME][--name]`, filepath.Base(p.Dir)+"\n")...)
	if strings.Contains(strings.Replace(r.text, "WEIR_GATEWAY_URL=", "", 1), "WEIR_") || strings.Contains(r.text, "max_inflight") {
		t.Errorf("the command has variables of weir or fwatchdog:\n%s", r.text)
	}
	if text := p.get("/system/function/f").text; strings.Contains(text, "DATABASE_URL") {
		t.Errorf("the API shows the user's environment: %s", text)
	}
}

//test:slow
func TestRunServerPort(t *testing.T) {
	t.Parallel()
	host := "[::1]"
	if l, err := net.Listen("tcp", host+":0"); err != nil || l.Close() != nil {
		host = "127.0.0.1"
	}
	port := fmt.Sprint(programtest.FreePort(t))
	script := fmt.Sprintf("GREETING=wrong %s %s & GREETING=right %[1]s %[3]s:%s", fixedServer(t), programtest.FreeAddr(t), host, port)
	newRun(t, "--server-port", port, "--", "sh", "-c", script).launchRun().get("/function/f").check(t, http.StatusOK, "right")
}

//test:slow
func TestRunRefusesToGuessAPort(t *testing.T) {
	t.Parallel()
	p := newRun(t, "--", fixedServer(t), programtest.FreeAddr(t), programtest.FreeAddr(t)).launchRun()
	p.get("/function/f")
	p.WaitLog("name the application's port with --server-port")
	p.get("/function/f").check(t, http.StatusServiceUnavailable, "--server-port")
	p.waitStatus(newTerminal(t, p.Dir), "f", "no replica can start: the server has several HTTP ports")
}

//test:slow
func TestRunExplainsFailedStarts(t *testing.T) {
	t.Parallel()
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = other.Close() })
	own, taken := fmt.Sprint(programtest.FreePort(t)), fmt.Sprint(other.Addr().(*net.TCPAddr).Port)
	for want, args := range map[string][]string{
		"exit status 3":                    {"sh", "-c", "exit 3"},
		"add --mode streaming":             {"true"},
		"raise --start-timeout":            {"--start-timeout", "1s", "cat"},
		"weir has it: start weir run":      {"--port", own, fixedServer(t), "127.0.0.1:" + own},
		"stop that program":                {"--start-timeout", "1s", "sh", "-c", "echo Address already in use >&2; exec cat"},
		"is in use by another program":     {"--server-port", taken, "cat"},
		"Its port " + taken + " is in use": {fixedServer(t), "127.0.0.1:" + taken},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			p := newRun(t, args...).launchRun()
			p.get("/function/f").check(t, http.StatusServiceUnavailable, want)
			p.WaitLog(want)
		})
	}
}

func TestCallersDoNotSeeTheOutputOfAFailedStart(t *testing.T) {
	t.Parallel()
	for _, accept := range []string{"*/*", "text/html"} {
		p := newRun(t, "--label", "weir/starting-page=true", "sh", "-c", "echo no $((6*7)) databases >&2; exit 3").launchRun()
		var r result
		p.Until("the start fails", func() bool {
			r = p.get("/function/f/", "Accept: "+accept)
			return strings.Contains(r.text, "cannot start")
		})
		if strings.Contains(r.text, "databases") {
			t.Errorf("Accept: %s: got %q", accept, r.text)
		}
		p.WaitLog("no 42 databases")
	}
}

// Node and others take localhost for ::1, where weir does not listen.
func TestRunExplainsServerOnItsPortAtIPv6(t *testing.T) {
	t.Parallel()
	if l, err := net.Listen("tcp", "[::1]:0"); err != nil || l.Close() != nil || runtime.GOOS != "linux" {
		t.Skip("needs Linux with IPv6")
	}
	own := fmt.Sprint(programtest.FreePort(t))
	p := newRun(t, "--port", own, fixedServer(t), "[::1]:"+own).launchRun()
	p.get("/function/f").check(t, http.StatusServiceUnavailable, "weir has it: start weir run")
	p.WaitLog("address already in use")
	if c, err := net.Dial("tcp", "[::1]:"+own); err == nil {
		t.Error("a browser that tries ::1 first does not go on to weir", c.Close())
	}
}

//test:slow
func TestCommandsExplainFailedRun(t *testing.T) {
	t.Parallel()
	p := newRun(t, "sh", "-c", "test -e fixed && exec "+fixedServer(t)+" 127.0.0.1:$PORT; echo no database >&2; exit 3").launchRun()
	c := newTerminal(t, p.Dir)
	c.run("wake f --timeout 1h", 1, `f has not started: .*exit status 3.*no database`)
	c.run("status", 0, `^f +0/0 +0 +- +(\S+ +)?(\[Cannot start\] )?the last start has failed`)
	c.run("status f", 0, `^Problem: .*exit status 3`, `^  no database$`)
	p.Write("fixed", "")
	c.run("wake f --wait", 0, `f is ready`)
	c.run("scale f 0", 0)
	p.Until("the failure is gone", func() bool { return !strings.Contains(c.run("status f", 0), "exit status") })
}

func TestRunPrintsIdleTimeWithUnit(t *testing.T) {
	t.Parallel()
	if log := newRun(t, "--idle", "45", "cat").launchRun().Log.String(); !strings.Contains(log, "stops after 45s without") {
		t.Error(log)
	}
}

//test:slow
func TestRunKeepsCallsUntilTheCommandWorks(t *testing.T) {
	t.Parallel()
	p := newRun(t, "false").launchRun()
	id := p.submitAccepted("f", "")
	p.WaitLog("exit status 1")
	p.Signal(syscall.SIGINT)
	p.Wait()
	p.Args = []string{"run", "--name", "f", fixedServer(t), "127.0.0.1:$PORT"}
	p.launchRun().waitCall(id, "has succeeded", func(c storage.Call) bool { return c.State == storage.StateSucceeded })
}

//test:slow
func TestTwoRunsAtOnce(t *testing.T) {
	t.Parallel()
	a := newRun(t, fixedServer(t), "127.0.0.1:$PORT")
	a.Env = slices.DeleteFunc(a.Env, func(v string) bool { return strings.Contains(v, "LISTEN=") || strings.Contains(v, "PASSWORD=") })
	b := newProgram(t)
	b.Dir, b.Env, b.Args = a.Dir, a.Env, a.Args
	a.launchRun()
	b.launchRun()
	file := regexp.MustCompile(`password: cat (\S+)`).FindStringSubmatch(b.Log.String())[1]
	password, _ := os.ReadFile(file)
	for _, p := range []*program{a, b} {
		p.get("/function/f").check(t, http.StatusOK)
		dashboard := regexp.MustCompile(`Dashboard +http://(\S+)`).FindStringSubmatch(p.Log.String())[1]
		resp, err := http.Get(fmt.Sprintf("http://admin:%s@%s", password, dashboard))
		if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
			t.Errorf("dashboard: %v, %v", resp, err)
		}
	}
	a.Signal(syscall.SIGINT)
	a.Wait()
}

//test:slow
func TestRunRejectsMistakesAtOnce(t *testing.T) {
	t.Parallel()
	for want, args := range map[string][]string{
		"no command":                         {},
		"no-such-program: command not found": {"no-such-program"},
		"leave out the quotes":               {"flask run"},
		"chmod +x":                           {"./app.py"},
		"such as my-shop":                    {"--name", "My Shop", "cat"},
		`--idle "soon"`:                      {"--idle", "soon", "cat"},
		`--mode "stdin"`:                     {"--mode", "stdin", "cat"},
		`--max-inflight "-1"`:                {"--max-inflight", "-1", "cat"},
		`--max-replicas "0"`:                 {"--max-replicas", "0", "cat"},
		`--port "70000"`:                     {"--port", "70000", "cat"},
	} {
		p := newRun(t, args...)
		p.Write("app.py", "")
		if code := p.Launch().Wait(); code == 0 || !strings.Contains(p.Log.String(), want) {
			t.Errorf("%q: exit code %d, want %q", args, code, want)
		}
	}
}

func TestRunPrintsMetricsURL(t *testing.T) {
	t.Parallel()
	p := newRun(t, "--mode", "streaming", "cat").launchRun()
	found := regexp.MustCompile(`Metrics +(\S+)`).FindStringSubmatch(p.Log.String())
	if found == nil {
		t.Fatal("weir run has not printed the URL of its metrics")
	}
	p.URL = found[1]
	p.get("").check(t, http.StatusOK, "weir_leading")
}
