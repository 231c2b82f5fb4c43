package main_test

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
)

//test:slow
func TestBackgroundJobOfAScriptKeepsItsReplica(t *testing.T) {
	t.Parallel()
	const script = `(until [ -e end ]; do sleep 0.1; done) >/dev/null & echo accepted`
	p := newRun(t, "--mode", "streaming", "--idle", "1s", "sh", "-c", script).launchRun()
	p.get("/function/f").check(t, http.StatusOK, "accepted")
	p.WaitLog("no new request for 1s, but the program is busy. It keeps running because a background job")
	p.Write("end", "")
	p.waitDescription("scaled to zero")
}

// hookScript answers with its version. /job leaves a job, and /slow works itself. Both wait for the file gate.
const hookScript = `work() { echo "work began" >&2; until [ -e gate ]; do sleep 0.05; done; echo "work ended" >&2; }
case $Http_Path in
/job) (work) >/dev/null & ;;
/slow) work ;;
esac
printf %s "$VERSION"`

func startHook(t *testing.T, settings, annotations string) (p *program, reload func()) {
	t.Helper()
	stack := func(version string) string {
		return "functions: {f: {fprocess: sh hook.sh, annotations: {" + annotations + "}, environment: {VERSION: " + version + ", " + settings + "}}}\n"
	}
	p = newLocal(t, stack("one"))
	p.Write("hook.sh", hookScript)
	p.Launch().Ready()
	return p, func() {
		p.Write("stack.yaml", stack("two"))
		p.Signal(syscall.SIGHUP)
		p.WaitLog("stack reloaded")
	}
}

//test:slow
func TestWorkOfAScriptOutlivesAReload(t *testing.T) {
	for _, c := range []struct{ name, path, settings, annotations, cause string }{
		{"job", "/job", "", "", "a background job"},
		{"job of the only replica", "/job", "", `weir/max: "1"`, "a background job"},
		{"job of the only slot", "/job", "max_inflight: 1", `weir/max: "1"`, "a background job"},
		{"abandoned POST", "/slow", "", "", "a script still runs after its client has left"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p, reload := startHook(t, "shutdown_timeout: 1ms, exec_timeout: 1h, "+c.settings, "weir/zero: true, weir/zero-after: 1s, "+c.annotations)
			client, err := net.Dial("tcp", p.Addr)
			if err != nil {
				t.Fatal(err)
			}
			fmt.Fprintf(client, "POST /function/f%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n", c.path)
			p.WaitLog("work began")
			_ = client.Close()
			p.WaitLog("keeps running because " + c.cause)
			reload()
			p.Until("the new version serves", func() bool { return p.get("/function/f").text == "two" })
			p.waitDescription("has not stopped yet, because " + c.cause)
			p.Write("gate", "")
			p.WaitLog("work ended")
			p.Until("the old replica has ended", func() bool { return !strings.Contains(p.get("/system/function/f").text, `"f-1"`) })
		})
	}
}

func TestLogSaysThatAStopEndsAJob(t *testing.T) {
	t.Parallel()
	p, _ := startHook(t, "", "")
	p.get("/function/f/job").check(t, http.StatusOK)
	p.WaitLog("work began")
	if log := p.FinalLog(); !strings.Contains(log, "stopping although a background") {
		t.Error("the job has ended without a word")
	}
}
