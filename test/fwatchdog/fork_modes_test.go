package fwatchdog_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// forkModes start a process for each request.
var forkModes = []string{"streaming", "serializing", "classic"}

// Every mode forwards bodies of any size, reports how the process failed, and
// leaves no process and no occupied slot behind.
//
//test:race
//test:slow
func TestForkModes(t *testing.T) {
	for _, mode := range forkModes {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			w := startFork(t, mode, "", "max_inflight=1", "max_queue=1", "exec_timeout=1h", "write_timeout=1h")
			run := func(args, body string, headers ...string) response {
				t.Helper()
				return w.do("POST", "/", args+"\n"+body, headers...)
			}
			wantBody(t, run("cat", "hello"), "hello")
			before := w.usage()
			for range programtest.Rounds(1, 2, 100) {
				for _, size := range []int{0, 1, 4095, 64 << 10, 64<<10 + 1, 2 << 20} {
					wantBody(t, run("cat", numbered(size)), numbered(size))
				}
				wantBody(t, run("deaf", numbered(1<<20)), "ok") // closes stdin and reads nothing
				wantBody(t, run("exit 0", ""), "")
				forkFailures(t, w, mode)

				// The client of a GET that disconnects ends the process and its descendants.
				leaving := w.begin("GET", "/", "grandchild 1h\n")
				w.waitProcesses(2)
				leaving.cancel()
				w.waitProcesses(0)

				// A process that left the group and keeps stdout open does not delay
				// the response, and is reaped when it ends.
				wantBody(t, run("orphan 1h", ""), "done")
				for _, p := range w.waitProcesses(1) {
					p.Kill()
				}
				w.waitProcesses(0)
			}
			w.WaitLog(" 499 ")
			if mode == "classic" {
				wantBody(t, run("stderr words", ""), "words\nout")
			} else {
				wantBody(t, run("stderr words", ""), "out")
				w.WaitLog(" stderr: words\n")
			}
			if line := regexp.MustCompile(`(?m)^\S+ \S+ POST / - 200 - ContentLength: 5B \(\d+\.\d{4}s\)$`); mode != "classic" && !line.MatchString(w.LogUpTo(" 499 ")) {
				t.Error("the first request is not logged as by OpenFaaS")
			}
			w.wantNoLeak(before)
		})
	}
}

func forkFailures(t *testing.T, w *fwatchdog, mode string) {
	t.Helper()
	for _, args := range []string{"exit 3", "exit 3 partial", "raise"} {
		r, err := w.begin("POST", "/", args+"\n").result()
		if mode == "streaming" && args == "exit 3 partial" && r.StatusCode == 200 { // the exit came too late for the status
			wantCut(t, r, err)
			continue
		}
		want := "exit status 3"
		switch {
		case args == "raise":
			want = "signal: killed"
		case args == "exit 3 partial" && mode != "serializing":
			want += "\npartial"
		}
		if err != nil || r.StatusCode != 500 || strings.TrimSpace(r.body) != want {
			t.Errorf("%s: %v %q, want 500 %q", args, r.Response, r.body, want)
		}
	}
}

// A process receives the environment of fwatchdog unchanged, and the request as
// Http_ variables.
func TestForkEnvironment(t *testing.T) {
	t.Parallel()
	w := startFork(t, "serializing", "env",
		"PORT=1", "MODE=static", "FPROCESS=false", "MAX_INFLIGHT=banana", "Port=2", // not settings: those are in lower case
		"WATCHDOG_METRICS_PORT=tcp://10.0.0.1:8081", // set by Kubernetes for a Service named watchdog-metrics
		"odd name=kept", "WATCHDOG_CONTENT_TYPE=text/x-wins", "content_type=text/x-loses")
	r := w.do("PUT", "/a%20b/c?q=1&r=%20", "body", "X-Some-Thing: v", "Content-Type: text/x", "Proxy: http://evil.example")
	wantStatus(t, r, 200)
	if got := r.Header.Get("Content-Type"); got != "text/x-wins" {
		t.Errorf("Content-Type is %q, want that of WATCHDOG_CONTENT_TYPE", got)
	}
	var own, http []string
	for line := range strings.Lines(r.body) {
		if line = strings.TrimSuffix(line, "\n"); strings.HasPrefix(line, "Http_") {
			http = append(http, line)
		} else if line != "" {
			own = append(own, line)
		}
	}
	given := slices.Clone(w.Env)
	slices.Sort(own)
	slices.Sort(given)
	if !slices.Equal(own, given) {
		t.Errorf("the process received\n%q, fwatchdog was started with\n%q", own, given)
	}
	for _, want := range []string{"Http_Method=PUT", "Http_Path=/a b/c", "Http_Query=q=1&r=%20", "Http_X_Some_Thing=v", "Http_Content_Type=text/x"} {
		if !slices.Contains(http, want) {
			t.Errorf("%q is missing in %q", want, http)
		}
	}
	if strings.Contains(r.body, "evil.example") { // libraries use Http_Proxy as their proxy
		t.Errorf("the Proxy header became a variable: %q", http)
	}
}

func TestForkEnvironmentWithoutHeaders(t *testing.T) {
	t.Parallel()
	w := startFork(t, "streaming", "env", "cgi_headers=false")
	if r := w.do("GET", "/", "", "X-A: b"); strings.Contains(r.body, "Http_") || r.Header.Get("Content-Type") != "application/octet-stream" {
		t.Errorf("cgi_headers=false: Content-Type %q\n%s", r.Header.Get("Content-Type"), r.body)
	}
}

// The first output reaches the client while the process works on the rest.
func TestOutputIsStreamed(t *testing.T) {
	t.Parallel()
	gate := filepath.Join(t.TempDir(), "gate")
	c := startFork(t, "streaming", "until "+gate).send(rawHead("GET", "/", "1"))
	c.waitLine("first")
	writeFile(t, gate, "")
	c.waitLine("last")
}

// What only classic-watchdog does.
func TestClassic(t *testing.T) {
	t.Parallel()
	w := startFork(t, "classic", "cat")
	for _, method := range []string{"POST", "PUT", "PATCH", "DELETE", "GET"} {
		r := w.do(method, "/any/path", "body", "Content-Type: text/x-own")
		wantBody(t, r, "body")
		if !regexp.MustCompile(`^\d+\.\d{6}$`).MatchString(r.Header.Get("X-Duration-Seconds")) || r.Header.Get("Content-Type") != "text/x-own" {
			t.Errorf("%s: unexpected header %v", method, r.Header)
		}
	}
	for _, method := range []string{"OPTIONS", "PROPFIND", "HEAD"} {
		wantStatus(t, w.do(method, "/", ""), 405)
	}
	w.WaitLog("Forking fprocess.\n")

	w = startFork(t, "streaming", "exit 3 partial", "WATCHDOG_MODE=classic")
	if r := w.do("POST", "/", "x"); r.StatusCode != 500 || r.body != "exit status 3\npartial" {
		t.Errorf("fwatchdog with mode=classic: %d %q", r.StatusCode, r.body)
	}
}

// Static mode serves the files of one directory, and limits and drains as other
// modes do.
func TestStatic(t *testing.T) {
	t.Parallel()
	parent := t.TempDir()
	public := filepath.Join(parent, "public")
	if err := os.Mkdir(public, 0o755); err != nil {
		t.Fatal(err)
	}
	big := numbered(1 << 20)
	writeFile(t, filepath.Join(public, "index.html"), "<h1>home</h1>")
	writeFile(t, filepath.Join(public, "big.bin"), big)
	writeFile(t, filepath.Join(public, "huge"), "")
	writeFile(t, filepath.Join(parent, "secret"), "not public")
	if err := os.Truncate(filepath.Join(public, "huge"), 64<<20); err != nil { // more than any buffer
		t.Fatal(err)
	}
	w := start(t, "mode=static", "static_path="+public, "max_inflight=1", "max_queue=1", "write_timeout=1h", "exec_timeout=1h").ready()
	wantBody(t, w.do("GET", "/", ""), "<h1>home</h1>")
	wantBody(t, w.do("GET", "/big.bin", ""), big)
	if r := w.do("GET", "/big.bin", "", "Range: bytes=2-5"); r.StatusCode != 206 || r.body != big[2:6] {
		t.Errorf("range: %d %q", r.StatusCode, r.body)
	}
	if r := w.do("HEAD", "/big.bin", ""); r.StatusCode != 200 || r.ContentLength != int64(len(big)) {
		t.Errorf("HEAD: %d, Content-Length %d", r.StatusCode, r.ContentLength)
	}
	wantStatus(t, w.do("GET", "/missing", ""), 404)
	for _, path := range []string{"/../secret", "/%2e%2e/secret", "/..%2fsecret", "//../secret", "/x/../../secret"} {
		if r, err := w.send(rawHead("GET", path, "1")).next(); err == nil && strings.Contains(r.body, "not public") {
			t.Errorf("%s returns a file outside of static_path", path)
		}
	}

	slow := w.send(rawHead("GET", "/huge", "1")) // does not read the response
	w.waitMetric("http_requests_in_flight", 1)
	waiting := w.send(rawHead("GET", "/big.bin", "1"))
	w.waitMetric("watchdog_queue_depth", 1)
	wantRejected(t, w.do("GET", "/", ""), 503, "queue")
	w.Signal(sigterm)
	w.waitListenerClosed()
	slow.Close()
	wantBody(t, waiting.response(), big)
	w.wantExit(0)
}
