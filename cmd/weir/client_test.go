package main_test

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// terminal runs the commands of weir as a user does in another terminal.
type terminal struct {
	t          *testing.T
	dir, stdin string
	env        []string
}

func newTerminal(t *testing.T, home string, env ...string) terminal {
	return terminal{t: t, dir: t.TempDir(), env: append([]string{weirMark + "=1", "GORACE=atexit_sleep_ms=0", "HOME=" + home}, env...)}
}

func (c terminal) command(line string) *exec.Cmd {
	self, err := os.Executable()
	if err != nil {
		c.t.Fatal(err)
	}
	cmd := exec.Command(self, strings.Split(line, " ")...)
	cmd.Dir, cmd.Env, cmd.Stdin = c.dir, c.env, strings.NewReader(c.stdin)
	return cmd
}

// run checks the exit code, and matches the patterns with stdout, or after a failure with stderr. It returns stdout.
func (c terminal) run(line string, code int, patterns ...string) string {
	c.t.Helper()
	var stdout, stderr programtest.Log
	cmd := c.command(line)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if got := programtest.Start(c.t, cmd).Wait(); got != code {
		c.t.Fatalf("weir %s: exit code %d, want %d\n%s%s", line, got, code, &stdout, &stderr)
	}
	text := stdout.String()
	if code != 0 {
		if text != "" {
			c.t.Errorf("weir %s has failed, but printed %q", line, text)
		}
		text = stderr.String()
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)" + pattern).MatchString(text) {
			c.t.Errorf("weir %s: want %s in\n%s", line, pattern, text)
		}
	}
	return stdout.String()
}

// catFunction returns a function that starts at zero and logs its requests.
func catFunction(name string, lines ...string) string {
	return "  " + name + ":\n    fprocess: sh -c 'tee /dev/stderr'\n" + strings.Join(append(lines, ""), "\n") +
		"    annotations:\n      weir/zero: \"true\"\n      weir/max: \"3\"\n      weir/min: many\n"
}

//test:slow
func TestStatusWakeAndScale(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+catFunction("hello")+catFunction("shop", "    namespace: team")+
		"  paused:\n    fprocess: cat\n    annotations:\n      weir/stopped: \"true\"\n")
	c := newTerminal(t, p.Dir)
	c.run("status", 0, `^NAME +READY +REQUESTS +FAILED +STATUS`, `^hello +0/0 +0 +- +\[Invalid setting\] \w`, `^paused +0/0 +0 +- +\w`, `^shop\.team +0/0`)
	var all []struct{ Name, Namespace string }
	if err := json.Unmarshal([]byte(c.run("status -n team -o json", 0)), &all); err != nil || len(all) != 1 || all[0].Name != "shop" {
		t.Errorf("%v, %v", all, err)
	}
	c.run("wake shop -n team --wait", 0, `shop\.team is ready`)
	c.run("status shop.team", 0, `\Ashop\.team: \[Invalid setting\] \w`, `1 of 1 ready`, `^ +shop-1 +started`, `weir/min="many": expected`)
	c.run("scale hello 2", 0, `2 replicas`)
	c.run("status hello -o json", 0, `\A\{`, `"replicas": 2`)
	c.run("scale hello 4", 1, `max of 3`)
	c.run("scale hello many", 2, `weir scale NAME`)
	c.run("status -o yaml", 2, `json`)
	c.run("status helo", 1, `did you mean hello\?`)
	c.run("logs shop", 1, `did you mean shop\.team\?`)
	c.run("status shop.team -n other", 2, `two namespaces`)
	c.run("status -n taem", 1, `team`)
	c.run("calls", 1, `WEIR_DATA_DIR`)
	c.run("wake paused", 1, `weir/stopped`)
	c.run("wake --all", 0, `^hello is`)
	c.run("__complete wake hello paused ", 0, `\Ashop\.team\n:4$`)
	c.run("__complete status -n team s", 0, `\Ashop\n:4$`)
}

//test:slow
func TestWakeSaysWhyFunctionDoesNotStart(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+stackEntry("broken", "sh -c 'echo boom >&2; echo \"a | b\" >&2; exit 3'", nil, scaledToZero))
	c := newTerminal(t, p.Dir)
	c.run("wake broken --timeout 1ms", 1, `not ready`, `weir logs broken`)
	p.Until("the replica has exited", func() bool { return strings.Contains(p.get("/system/function/broken").text, "lastExit") })
	c.run("status broken", 0, `^ +last exit: .*exit status 3`, `^ +boom$`, `^ +a \| b$`)
}

//test:slow
func TestCommandsFindLocalInstances(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	c := newTerminal(t, home, "WEIR_PORT=tcp://127.0.0.1:1")
	c.run("status", 1, `no weir runs`, `weir run`, `--url`)
	a := startLocal(t, "functions:\n"+catFunction("first")+catFunction("both"), "HOME="+home)
	b := startLocal(t, "functions:\n"+catFunction("second")+catFunction("both"), "HOME="+home, "WEIR_BASIC_AUTH_USER=me")
	c.run("status", 0, `^first .*`+a.URL, `^second .*`+b.URL)
	c.run("status second", 0, b.URL)
	c.run("scale both 1", 1, `--url `+a.URL, `--url `+b.URL)
	c.run("--url "+a.URL+" status both", 0, a.URL)
	c.run("status both --url "+strings.Replace(b.Addr, "127.0.0.1", "localhost", 1), 0, b.URL)
	c.run("wake --all", 0, `^both at `+a.Addr+` is`, `^both at `+b.Addr+` is`, `^first is`)
	for _, p := range []*program{a, b} {
		p.request("POST", "/function/both", "a line\n").check(t, http.StatusOK)
		p.WaitLog("a line\n")
	}
	c.run("logs", 0, `^both-1 at `+a.Addr+` \| .*a line`, `^both-1 at `+b.Addr+` \| .*a line`)
	inProject := c
	inProject.dir = a.Dir
	inProject.run("status both", 0, a.URL)

	records := filepath.Join(home, ".local/state/weir/instance-*")
	files, _ := filepath.Glob(records)
	if len(files) != 2 {
		t.Fatal(files)
	}
	for _, file := range files {
		info, _ := os.Stat(file)
		if text, _ := os.ReadFile(file); info.Mode() != 0o600 || strings.Contains(string(text), programtest.WeirPassword) {
			t.Errorf("%s: %v %s", file, info.Mode(), text)
		}
	}
	a.Kill()
	a.Wait()
	c.run("status both", 0, b.URL)
	b.FinalLog()
	c.run("status", 1, `no weir runs`)
	a.Launch().Ready().FinalLog()
	if files, _ = filepath.Glob(records); len(files) != 0 {
		t.Errorf("left behind: %v", files)
	}
}

//test:slow
func TestInstanceWithoutHome(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+catFunction("hello"), "HOME=/dev/null", "WEIR_URL=http://127.0.0.1:1")
	p.get("/status-function/hello").check(t, http.StatusOK)
	if log := p.FinalLog(); !strings.Contains(log, "need --url") || strings.Contains(log, "unknown setting") {
		t.Error(log)
	}
	// As with the systemd unit.
	p.Env = append(p.Env, "WEIR_DATA_DIR=data")
	p.Launch().Ready()
	newTerminal(t, t.TempDir(), "WEIR_DATA_DIR="+filepath.Join(p.Dir, "data")).run("status", 0, `^hello`)
}

//test:slow
func TestCommandsReachRemoteWeir(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+catFunction("hello"))
	target, _ := url.Parse(p.URL)
	ingress := httptest.NewTLSServer(http.StripPrefix("/weir", httputil.NewSingleHostReverseProxy(target)))
	defer ingress.Close()
	p.Write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ingress.Certificate().Raw})))
	p.Write("secret", programtest.WeirPassword+"\n")

	c := newTerminal(t, p.Dir)
	c.dir, c.stdin = p.Dir, programtest.WeirPassword
	remote := "status --url " + ingress.URL + "/weir/"
	c.run(remote, 1, `--ca-file`)
	remote += " --ca-file ca.pem"
	c.run(remote, 1, `needs a password`, `--password-stdin`)
	c.run(remote+" --password-stdin", 0, `^hello`)
	c.run(remote+" --password-file secret", 0, `^hello`)
	c.run(remote+" --password-file secret --user nobody", 1, `rejected the password`, `nobody`)
	newTerminal(t, t.TempDir(), "WEIR_URL="+p.URL, "WEIR_PASSWORD="+programtest.WeirPassword).run("status", 0, `^hello`)
	newTerminal(t, p.Dir, "WEIR_URL="+p.URL, "WEIR_PASSWORD=wrong").run("status", 1, `rejected the password`)

	var passwords atomic.Int64
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" || r.URL.Path == "/elsewhere" {
			passwords.Add(1)
		}
		if strings.HasPrefix(r.URL.Path, "/moved/") {
			http.Redirect(w, r, "/elsewhere", http.StatusFound)
		}
		fmt.Fprint(w, "<html>")
	}))
	c.run("status --password-stdin --url "+other.URL, 1, `is not weir`)
	c.run("status --password-stdin --url "+other.URL+"/moved", 1, `redirects to .*/elsewhere`)
	if other.Close(); passwords.Load() != 0 {
		t.Error("another server got the password, or a redirect was followed")
	}
	c.run("status --url "+programtest.FreeAddr(t), 1, `nothing listens`, `port-forward`)
}

//test:slow
func TestLogsCommand(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+catFunction("hello")+catFunction("other"))
	c := newTerminal(t, p.Dir)
	follow := programtest.Start(t, c.command("logs -f hello"))
	p.request("POST", "/function/hello", "one \x1b[1mbold\x1b[0m \x1b[2J\n").check(t, http.StatusOK)
	follow.WaitLog(`one bold \x1b[2J`)
	c.run("scale hello 0", 0)
	p.Until("the replica has ended", func() bool { return !strings.Contains(p.get("/system/function/hello").text, `"pods"`) })
	c.run("logs hello", 0, `^hello-1 \| .*one bold`)
	p.request("POST", "/function/other", "two\n").check(t, http.StatusOK)
	p.WaitLog("two\n")
	p.request("POST", "/function/hello", "three\n").check(t, http.StatusOK)
	follow.WaitLog("three\n")
	c.run("logs", 0, `(?s)hello-1 \| [^\n]*one.*other-1 \| [^\n]*two.*hello-2 \| [^\n]*three`)
	c.run("logs hello --tail 1 -o json", 0, `\A\{.*"instance":"hello-2".*\}\n\z`)
	if out := c.run("logs hello --replica hello-2", 0, `three`) + c.run("logs --since 1ns", 0); strings.Contains(out, "bold") {
		t.Error(out)
	}
	p.Signal(syscall.SIGTERM)
	if code := follow.Wait(); code != 1 || strings.Count(follow.Log.String(), "one bold") != 1 || !strings.Contains(follow.Log.String(), "shutting down") {
		t.Errorf("exit code %d", code)
	}
}

//test:slow
func TestCallsCommand(t *testing.T) {
	t.Parallel()
	p := startAsync(t, "functions:\n"+catFunction("hello")+loggingFunction(t, "job", newRequestLog(t), nil, []string{`weir/retry-attempts: "1"`}))
	done, failed, running := p.submitAccepted("hello", "the result\x1b\n"), p.submitAccepted("job?status=500", ""), p.submitAccepted("job?ms=600000", "")
	p.waitEnded(done)
	p.waitEnded(failed)
	p.waitCall(running, "is running", func(c storage.Call) bool { return c.State == storage.StateRunning })
	c := newTerminal(t, p.Dir)
	c.run("calls", 0, `^ID +FUNCTION +STATE`, `^`+running+` +job +running +1 `, `^`+failed+` +job +(dead|failed) +1 .*500`)
	c.run("calls "+running, 0, `^Attempts: +1 of at most 1$`)
	c.run("calls -o json "+running, 0, `"attempts": 0`)
	c.run("calls hello -o json", 0, `\A\[\]$`)
	c.run("calls list job --failed -o json", 0, `\A\[\n[^\]]*"id": "`+failed+`"`)
	c.run("calls /async-call/"+done, 0, `succeeded`, `^the result\\x1b$`)
	c.run("calls show --result "+done, 0, `\Athe result\x1b\n\z`)
	c.run("calls retry "+done, 1, `succeeded`)
	c.run("calls show --result "+failed, 1, `has not succeeded`)
	c.run("calls retyr "+done, 1, `did you mean retry`)
	c.run("calls cancl", 1, `did you mean cancel`)
	c.run("calls cancel "+running, 0, `canceled`)
	c.run("calls cancel "+running, 1, `has ended`)
	again := strings.Fields(c.run("calls retry "+failed, 0, `queued again as`))
	p.waitEnded(again[len(again)-1])
	c.run("calls retry --all job", 0, `^1 failed call`)
	p.Until("the call has failed again", func() bool { return len(p.deadLetters()) == 1 })
	c.run("calls delete "+p.deadLetters()[0].ID, 0, `deleted`)
	if len(p.deadLetters()) != 0 {
		t.Error("the dead letter was not deleted")
	}
	c.run("calls show nonsense", 2, `Location`)
	c.run("calls show "+strings.Repeat("a", 26)+"-1", 1, `no such call`)
}
