package fork

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/test/support/programtest"
)

// onlyReader hides the length of a body, so that it is sent in chunks.
type onlyReader struct{ io.Reader }

// of-watchdog sent nothing before the end.
func TestStreamingForwardsImmediately(t *testing.T) {
	t.Parallel()
	s := serve(t, []string{"cat"})
	body, send := io.Pipe()
	request, _ := http.NewRequest("POST", s.URL, body)
	go io.WriteString(send, "line 0\n")
	response, err := s.client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if ct := response.Header.Get("Content-Type"); ct != "application/octet-stream" {
		t.Errorf("Content-Type %q", ct)
	}
	for i := range 20 {
		want := fmt.Sprintf("line %d\n", i)
		got := make([]byte, len(want))
		if _, err := io.ReadFull(response.Body, got); err != nil || string(got) != want {
			t.Fatalf("got %q, %v, want %q", got, err, want)
		}
		fmt.Fprintf(send, "line %d\n", i+1)
	}
	send.Close()
	if rest, err := io.ReadAll(response.Body); err != nil || string(rest) != "line 20\n" {
		t.Fatalf("end of the response: %q, %v", rest, err)
	}
	if err := s.result(); err != nil {
		t.Fatal(err)
	}
}

// of-watchdog returned 200 in all of these cases.
func TestStreamingFailureWithoutOutputHasStatus(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, script string
		status       int
		text         string
	}{
		{"exit code", "cat >/dev/null; exit 3", 500, "exit status 3\n"},
		{"exit code, body not read", "exit 255", 500, "exit status 255\n"},
		{"killed", "kill -9 $$", 500, "signal: killed\n"},
		{"crashed", "ulimit -c 0; kill -SEGV $$", 500, "signal: segmentation fault\n"},
		{"success without output", "cat >/dev/null", 200, ""},
		{"success", "cat; echo .", 200, "body.\n"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			response := serveShell(t, c.script).want(strings.NewReader("body"), c.status, c.text)
			if c.status == 200 && response.Header.Get("Content-Type") != "application/octet-stream" {
				t.Errorf("Content-Type %q", response.Header.Get("Content-Type"))
			}
		})
	}
}

func TestStreamingFailureAfterOutputAbortsResponse(t *testing.T) {
	t.Parallel()
	text := strings.Repeat("x", maxDelayedOutputBytes)
	for script, code := range map[string]int{"exit 1": 1, "kill -TERM $$": 128 + 15} {
		s := serveShell(t, "printf "+text+"; "+script, holdLong)
		s.wantAborted(text)
		var exit *ExitError
		if err := s.result(); !errors.As(err, &exit) || exit.Code != code {
			t.Errorf("%s: Serve: %v", script, err)
		}
	}
}

var holdLong = with(func(h *Handler) { h.holdTime = time.Hour })

func TestStreamingFailureRightAfterALineGivesItsStatus(t *testing.T) {
	t.Parallel()
	serveShell(t, "echo a name; echo is required; exit 2", holdLong).want(nil, 500, "exit status 2\na name\nis required\n")
	serveShell(t, "echo fine", holdLong).want(nil, 200, "fine\n")
}

func TestSerializing(t *testing.T) {
	t.Parallel()
	s := serve(t, []string{"cat"}, mode(Serializing))
	// The last ones exceed a pipe, and the first buffer.
	for _, size := range []int{1, 4096, 65536, 65537, 3 << 20} {
		body := bytes.Repeat([]byte("abc"), size/3+1)[:size]
		response := s.want(bytes.NewReader(body), 200, string(body))
		if response.ContentLength != int64(size) || response.Header.Get("Content-Type") != "application/octet-stream" {
			t.Errorf("Content-Length %d, Content-Type %q", response.ContentLength, response.Header.Get("Content-Type"))
		}
		if duration := response.Header.Get("X-Duration-Seconds"); !regexp.MustCompile(`^\d+\.\d{6}$`).MatchString(duration) {
			t.Errorf("X-Duration-Seconds %q", duration)
		}
	}
	s.want(nil, 200, "")
	s.want(onlyReader{strings.NewReader("chunked")}, 200, "chunked")
	for script, text := range map[string]string{"cat; exit 3": "exit status 3\n", "kill -9 $$": "signal: killed\n"} {
		s := serveShell(t, script, mode(Serializing))
		s.want(strings.NewReader("body"), 500, text)
		var exit *ExitError
		if err := s.result(); !errors.As(err, &exit) || exit.Output != nil {
			t.Errorf("Serve: %v", err)
		}
	}
}

func TestSizeLimits(t *testing.T) {
	t.Parallel()
	const limit = 100000
	inAllModes(t, func(t *testing.T, m Mode) {
		s := serveShell(t, "cat; cat $Http_X_More /dev/null", mode(m), with(func(h *Handler) { h.MaxBuffered, h.MaxBody = limit, limit }))
		for _, wrap := range []func(io.Reader) io.Reader{
			func(r io.Reader) io.Reader { return r },
			func(r io.Reader) io.Reader { return onlyReader{r} },
		} {
			s.want(wrap(bytes.NewReader(make([]byte, limit))), 200, string(make([]byte, limit)))
			if err := s.result(); err != nil {
				t.Fatal(err)
			}
			_, _, _ = s.post(wrap(bytes.NewReader(make([]byte, limit+1))))
			var bodyError *requestbody.Error
			if err := s.result(); !errors.As(err, &bodyError) || bodyError.Status != 413 {
				t.Errorf("body too large: Serve: %v", err)
			}
		}
		if m == Streaming {
			return
		}
		if response, _, err := s.post(nil, "X-More", "/dev/zero"); err != nil || response.StatusCode != 502 {
			t.Fatalf("output too large: %v, %v", response, err)
		}
		if err := s.result(); !errors.Is(err, ErrResponseTooLarge) {
			t.Errorf("output too large: Serve: %v", err)
		}
	})
}

// serveClassic also returns the log and the debug output.
func serveClassic(t *testing.T, script string, options ...option) (s *server, log, debug *writeRecorder) {
	log, debug = new(writeRecorder), new(writeRecorder)
	options = append([]option{mode(Classic), with(func(h *Handler) {
		h.ContentType, h.CombineOutput, h.Log, h.Debug = "", true, log, debug
	})}, options...)
	return serveShell(t, script, options...), log, debug
}

// withoutTimes replaces the date of log lines by "@" and durations by "T".
func withoutTimes(b *writeRecorder) string {
	text := regexp.MustCompile(`(?m)^\d{4}/\d\d/\d\d \d\d:\d\d:\d\d `).ReplaceAllString(b.String(), "@ ")
	return regexp.MustCompile(`\d+\.\d{6}`).ReplaceAllString(text, "T")
}

func wantLog(t *testing.T, log *writeRecorder, want string) {
	t.Helper()
	if got := withoutTimes(log); got != want {
		t.Errorf("log:\n%swant:\n%s", got, want)
	}
}

// awaitStderr waits for the log of standard error, which is not complete with the response if another process has the pipe
// open. That may be a job, or the child of a parallel test just before its exec.
func (s *server) awaitStderr(want string) {
	s.t.Helper()
	programtest.WaitFor(s.t, "the standard error in the log", func() error {
		if got := withoutTimes(s.stderr); got != want {
			return fmt.Errorf("%d bytes %.200q, want %d bytes %.200q", len(got), got, len(want), want)
		}
		return nil
	})
}

func TestClassic(t *testing.T) {
	t.Parallel()
	s, log, _ := serveClassic(t, "cat; echo err >&2")
	for method, status := range map[string]int{
		"GET": 200, "POST": 200, "PUT": 200, "PATCH": 200, "DELETE": 200,
		"OPTIONS": 405, "HEAD": 405, "TRACE": 405, "PROPFIND": 405,
	} {
		request, _ := http.NewRequest(method, s.URL, strings.NewReader("in:"))
		request.Header.Set("Content-Type", "text/x-echoed")
		response, err := s.client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		out, _ := io.ReadAll(response.Body)
		response.Body.Close()
		want, contentType := "in:err\n", "text/x-echoed"
		if status != 200 {
			want, contentType = "", ""
		}
		if response.StatusCode != status || string(out) != want || response.Header.Get("Content-Type") != contentType {
			t.Errorf("%s: %d %q %v", method, response.StatusCode, out, response.Header)
		}
		if has := response.Header.Get("X-Duration-Seconds") != ""; has != (status == 200) {
			t.Errorf("%s: X-Duration-Seconds %v", method, has)
		}
	}
	wantLog(t, log, strings.Repeat("@ Forking fprocess.\n@ Wrote 7 Bytes - Duration: Ts\n", 5))
}

func TestClassicOptions(t *testing.T) {
	t.Parallel()
	debugging := with(func(h *Handler) { h.WriteDebug = true })
	run := func(name string, test func(*testing.T)) {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(t) })
	}
	run("exit code", func(t *testing.T) {
		s, log, _ := serveClassic(t, "cat; echo err >&2; exit 3", debugging)
		s.want(strings.NewReader("in:"), 500, "exit status 3\nin:err\n")
		wantLog(t, log, "@ Forking fprocess.\n@ Query  a=b\n@ Path  /path\n@ Success=false, Error=exit status 3\n@ Out=in:err\n")
	})
	run("timeout", func(t *testing.T) {
		s, log, _ := serveClassic(t, "echo some; exec sleep 600", timeout(200*time.Millisecond))
		s.want(nil, 504, "timeout\n") // fwatchdog returns 408
		wantLog(t, log, "@ Forking fprocess.\n@ Killing process: /bin/sh -c echo some; exec sleep 600\n")
	})
	run("combine_output=false", func(t *testing.T) {
		s, _, _ := serveClassic(t, "echo out; echo err >&2", with(func(h *Handler) { h.CombineOutput, h.PrefixLogs = false, true }))
		s.want(nil, 200, "out\n")
		s.awaitStderr("@ stderr: err\n")
	})
	run("content_type", func(t *testing.T) {
		s, _, _ := serveClassic(t, "echo {}", with(func(h *Handler) { h.ContentType = "application/json" }))
		if ct := s.want(strings.NewReader("x"), 200, "{}\n").Header.Get("Content-Type"); ct != "application/json" {
			t.Errorf("Content-Type %q", ct)
		}
	})
	run("write_debug", func(t *testing.T) {
		s, log, debug := serveClassic(t, "echo out", debugging)
		s.want(nil, 200, "out\n")
		wantLog(t, debug, "out\n")
		wantLog(t, log, "@ Forking fprocess.\n@ Query  a=b\n@ Path  /path\n@ Duration: Ts\n")
	})
	run("debug_headers", func(t *testing.T) {
		s, _, debug := serveClassic(t, "echo out", with(func(h *Handler) { h.DebugHeaders = true }))
		s.want(strings.NewReader("x"), 200, "out\n")
		wantLog(t, debug, "[in] Content-Length=[1]\n[in] Content-Type=[text/plain]\n[in] User-Agent=[Go-http-client/1.1]\n"+
			"[out] Content-Length=[4]\n[out] Content-Type=[text/plain]\n[out] X-Duration-Seconds=[T]\n")
	})
	run("marshal_request", func(t *testing.T) {
		s, _, _ := serveClassic(t, "cat", with(func(h *Handler) { h.MarshalRequest = true }))
		for _, body := range []string{"", "raw \x00\xff"} {
			_, out, err := s.post(strings.NewReader(body))
			var got struct {
				Header map[string][]string
				Body   struct{ Raw []byte }
			}
			if err != nil || json.Unmarshal([]byte(out), &got) != nil || string(got.Body.Raw) != body || got.Header["Content-Type"][0] != "text/plain" {
				t.Errorf("%q: %q, %v", body, out, err)
			}
			if body == "" && !strings.HasSuffix(out, `,"body":{"raw":""}}`) {
				t.Errorf("empty body: %q", out)
			}
		}
	})
}

// of-watchdog lost the last lines, and blocked at a long one.
func TestStderrIsLogged(t *testing.T) {
	t.Parallel()
	inAllModes(t, func(t *testing.T, m Mode) {
		s := serveShell(t, "echo one >&2; echo out; printf 'two\nlast' >&2", mode(m), with(func(h *Handler) { h.PrefixLogs = true }))
		s.want(nil, 200, "out\n")
		s.awaitStderr("@ stderr: one\n@ stderr: two\n@ stderr: last\n")

		s = serveShell(t, "head -c 100000 /dev/zero | tr '\\0' x >&2; echo >&2; echo out", mode(m), with(func(h *Handler) { h.LogBufferSize = 1000 }))
		s.want(nil, 200, "out\n")
		s.awaitStderr(strings.Repeat(strings.Repeat("x", 1000)+"\n", 100))
		if got := s.stderr.lines(); len(got) != 100 {
			t.Errorf("long line: %d writes, want 100", len(got))
		}

		s = serveShell(t, "echo dropped >&2; echo out", mode(m), with(func(h *Handler) { h.Stderr = nil }))
		s.want(nil, 200, "out\n")

		s = serveShell(t, "echo before >&2; setsid sleep 600 >/dev/null & echo $!", mode(m))
		_, pid, err := s.post(nil)
		defer killPids(pid)
		if err != nil {
			t.Fatalf("with stderr still open in another session: %v", err)
		}
		s.awaitStderr("before\n")
	})
}

// Buffers are reused for the next request, but not too early.
//
//test:slow
func TestConcurrentResponsesAreNotMixed(t *testing.T) {
	t.Parallel()
	rounds := programtest.Rounds(3, 10, 300)
	inAllModes(t, func(t *testing.T, m Mode) {
		s := serveShell(t, "cat; exit $Http_X_Code", mode(m))
		var clients sync.WaitGroup
		for i := range 8 {
			clients.Go(func() {
				for j := range rounds {
					text := strings.Repeat(strconv.Itoa(i), 1000)
					response, out, err := s.post(strings.NewReader(text), "X-Code", strconv.Itoa(j%2))
					switch {
					case response == nil:
						t.Error(err)
					case response.StatusCode == 200 && out != text,
						response.StatusCode == 500 && m == Classic && out != "exit status 1\n"+text:
						t.Errorf("%d %.40q, %v", response.StatusCode, out, err)
					}
				}
			})
		}
		clients.Wait()
	})
}

func TestNotStarted(t *testing.T) {
	t.Parallel()
	notExecutable := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(notExecutable, []byte("#!/bin/sh\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	inAllModes(t, func(t *testing.T, m Mode) {
		for path, cause := range map[string]error{filepath.Join(t.TempDir(), "missing"): process.ErrNotFound, notExecutable: process.ErrNotExecutable} {
			s := serve(t, []string{path}, mode(m))
			response, out, err := s.post(strings.NewReader("body"))
			if err != nil || response.StatusCode != 500 {
				t.Fatalf("%v, %v", response, err)
			}
			if err := s.result(); !errors.Is(err, ErrNotStarted) || !errors.Is(err, cause) {
				t.Errorf("Serve: %v; response %q", err, out)
			}
		}
	})
	t.Run("reaper closed", func(t *testing.T) {
		t.Parallel()
		s := serve(t, []string{"cat"})
		s.h.Reaper.Close()
		_, _, _ = s.post(nil)
		if err := s.result(); !errors.Is(err, ErrNotStarted) {
			t.Errorf("Serve: %v", err)
		}
		if err := wrapStartError(syscall.EAGAIN); !errors.Is(err, ErrNotStarted) || !errors.Is(err, syscall.EAGAIN) {
			t.Errorf("EAGAIN: %v", err)
		}
	})
	t.Run("headers too large", func(t *testing.T) {
		t.Parallel()
		s := serve(t, []string{"cat"}, func(s *server) { s.config.MaxHeaderBytes = 1 << 20 })
		response, out, err := s.post(strings.NewReader("body"), "X-Large", strings.Repeat("x", 200<<10))
		if err != nil {
			t.Fatal(err)
		}
		if err := s.result(); !errors.Is(err, syscall.E2BIG) || !errors.Is(err, ErrNotStarted) || !strings.Contains(out, "headers") {
			t.Errorf("Serve: %v; response %d %q", err, response.StatusCode, out)
		}
		s.want(strings.NewReader("next"), 200, "next")
	})
}

func TestHead(t *testing.T) {
	t.Parallel()
	s := serveShell(t, "echo text")
	response, err := s.client.Head(s.URL)
	if err != nil || response.StatusCode != 200 {
		t.Fatalf("%v, %v", response, err)
	}
	response.Body.Close()
	if err := s.result(); err != nil {
		t.Error(err)
	}
}
