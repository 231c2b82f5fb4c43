package main_test

import (
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// counterServer counts requests in its memory, and prints the count at SIGTERM.
const counterServer = `import http.server, os, signal
count = 0
class H(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        global count
        count += 1
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"count %d." % count)
    do_POST = do_GET
def save(*_):
    print("saved", count, flush=True)
    os._exit(0)
signal.signal(signal.SIGTERM, save)
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), H).serve_forever()
`

func withCounter(p *program) *program {
	if _, err := exec.LookPath("python3"); err != nil {
		p.t.Skip("python3 is not installed")
	}
	p.Write("counter.py", counterServer)
	return p
}

// waitDescription waits until the description of the function f has a text.
func (p *program) waitDescription(text string) {
	p.t.Helper()
	p.Until("the description has "+text, func() bool { return strings.Contains(p.get("/system/function/f").text, text) })
}

// waitHibernation waits until f hibernates after at least so many wake-ups, and returns their number.
func (p *program) waitHibernation(wakes int) int {
	p.t.Helper()
	var d struct{ Hibernation struct{ Replicas, Wakes int } }
	p.Until("f hibernates", func() bool {
		return json.Unmarshal([]byte(p.get("/system/function/f").text), &d) == nil && d.Hibernation.Replicas == 1 && d.Hibernation.Wakes >= wakes
	})
	return d.Hibernation.Wakes
}

var longIdle = regexp.MustCompile(`"idleSeconds":([2-9]|\d\d)`)

//test:race
//test:race-soak
//test:slow
func TestRunHibernates(t *testing.T) {
	t.Parallel()
	p := withCounter(newRun(t, "--sleep", "hibernate", "--idle", "1s", "python3", "counter.py")).launchRun()
	c := newTerminal(t, p.Dir)
	p.get("/function/f").check(t, http.StatusOK, "count 1.")
	wakes := p.waitHibernation(0)
	p.Until("the autoscaler would have stopped it", func() bool { return longIdle.MatchString(p.get("/system/function/f").text) })
	p.get("/function/f/health", "User-Agent: kube-probe/1.30").check(t, http.StatusOK, "while it sleeps")
	c.run("status", 0, `^f +1/1 +1 +(0%|-) +(\S+ +)?hibernating until the next request$`)
	c.run("status f", 0, `^Memory freed: +[1-9][\d.]+ of [1-9][\d.]+ MiB$`)
	p.get("/function/f").check(t, http.StatusOK, "count 2.")
	wakes = p.waitHibernation(wakes + 1)
	c.run("status f", 0, `^Wake-ups: +\d+ from hibernation; the last took \d+ms$`, `^ +f-1 +started +hibernating`)
	c.run("wake f", 0)
	wakes = p.waitHibernation(wakes + 1)
	p.Signal(syscall.SIGINT)
	p.Wait()
	for text, want := range map[string]int{
		"hibernates after 1s": 1, "weir | hibernating until": wakes + 1, "weir | woke from hibernation in": wakes + 1, "f-1 | saved 2\n": 1, "scaled to zero": 0,
	} {
		if got := strings.Count(p.Log.String(), text); got != want {
			t.Errorf("the output has %q %d times, want %d", text, got, want)
		}
	}
}

//test:race-soak
//test:slow
func TestHibernationFollowsTheSchedule(t *testing.T) {
	t.Parallel()
	const schedule = `weir/schedule={"Default":{"ScaleDownTimeout":[{"Time":"00:00","Value":1}]}}`
	p := withCounter(newRun(t, "--sleep", "hibernate", "--idle", "1h", "--label", schedule, "python3", "counter.py")).launchRun()
	p.get("/function/f").check(t, http.StatusOK, "count 1.")
	p.waitHibernation(0)
}

//test:race-soak
//test:slow
func TestStackHibernates(t *testing.T) {
	t.Parallel()
	p := withCounter(newLocal(t, "functions:\n"+stackEntry("f", "python3 counter.py", []string{"handler_sleep: hibernate"}, []string{`weir/zero: "true"`, "weir/zero-after: 1s"}), "WEIR_DATA_DIR=data"))
	p.Launch().Ready()
	p.get("/function/f").check(t, http.StatusOK, "count 1.")
	wakes := p.waitHibernation(0)
	if freed := p.metric(`weir_hibernated_bytes{function_name="f.default"}`); freed < 1<<20 {
		t.Errorf("%g bytes were freed", freed)
	}
	p.submitAccepted("f", "")
	wakes = p.waitHibernation(wakes + 1)
	if n := p.metric(`weir_hibernation_wake_seconds_count{function_name="f.default"}`); n != float64(wakes) {
		t.Errorf("%g wake-ups, want %d", n, wakes)
	}
	p.request("POST", "/system/scale-function/f", `{"replicas": 0}`).check(t, http.StatusAccepted)
	p.WaitLog("saved 2")
}

//test:race-soak
//test:slow
func TestRunSaysOnceWhyItStopsInsteadOfHibernating(t *testing.T) {
	t.Parallel()
	dir, err := os.MkdirTemp("/var/tmp", "weir-test-") // /tmp may be in memory
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { _ = os.Remove(dir) })
	p := withCounter(newRun(t, "--sleep", "hibernate", "--idle", "1s", "-e", "hibernate_dir="+dir, "sh", "-c", "rmdir "+dir+"; exec python3 counter.py")).launchRun()
	for round := 1; round <= 2; round++ {
		_ = os.Mkdir(dir, 0o700)
		p.get("/function/f").check(t, http.StatusOK, "count 1.")
		p.waitDescription(`scaled to zero until the next request","facts":[{"label":"Last sleep","text":"stopped instead of hibernating, because no file can be made`)
		p.Until("it has saved", func() bool { return strings.Count(p.Log.String(), "saved 1") == round })
	}
	if n := strings.Count(p.FinalLog(), "no file can be made"); n != 1 {
		t.Errorf("the reason is printed %d times", n)
	}
}

//test:race-soak
//test:slow
func TestWrongHibernationIsAnErrorAtOnce(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "missing")
	for want, p := range map[string]*program{
		`--sleep "nap"`:                       newRun(t, "--sleep", "nap", "cat"),
		"expected http with --sleep":          newRun(t, "-e", "handler_sleep=hibernate", "--mode", "streaming", "cat"),
		`--env "hibernate_dir=/dev/shm": exp`: newRun(t, "--sleep", "hibernate", "-e", "hibernate_dir=/dev/shm", "cat"),
		"stack.yaml:7: f: hibernate_dir=":     newLocal(t, "functions:\n"+stackEntry("f", "cat", []string{"handler_sleep: hibernate", "hibernate_dir: " + missing}, scaledToZero)),
	} {
		if code := p.Launch().Wait(); code == 0 || !strings.Contains(p.Log.String(), want) {
			t.Errorf("exit code %d, want an error with %q", code, want)
		}
	}
}

//test:race-soak
func TestGenerateWarnsThatPodsNeedAnIdleTimeToHibernate(t *testing.T) {
	t.Parallel()
	p := newProgram(t)
	p.Write("stack.yaml", "functions:\n  a: {image: a, environment: {handler_sleep: hibernate}}\n  b: {image: b, environment: {handler_sleep: hibernate, handler_idle_timeout: 1m}}\n")
	code, _, warnings := runArguments(t, "generate", "-f", filepath.Join(p.Dir, "stack.yaml"))
	if code != 0 || !strings.Contains(warnings, "a: in a pod, handler_sleep has no effect") || strings.Contains(warnings, "b: in a pod") {
		t.Errorf("exit code %d: %s", code, warnings)
	}
}
