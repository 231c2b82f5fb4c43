package fork

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/test/support/programtest"
)

// of-watchdog: status 500, a zombie and a goroutine for each.
func TestProcessClosesItsInput(t *testing.T) {
	t.Parallel()
	inAllModes(t, func(t *testing.T, m Mode) {
		s := serveShell(t, "exec <&-; echo ok", mode(m))
		for _, size := range []int{0, 5, 70 << 10, 3 << 20} {
			for range 2 {
				s.want(bytes.NewReader(make([]byte, size)), 200, "ok\n")
			}
		}
	})
}

// The connection is closed only if an unread body is long or late.
func TestUnreadBodyKeepsConnection(t *testing.T) {
	t.Parallel()
	s := serveShell(t, "exec <&-; echo ok")
	reused := 0
	for range 4 {
		trace := &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) {
			if i.Reused {
				reused++
			}
		}}
		ctx := httptrace.WithClientTrace(context.Background(), trace)
		request, _ := http.NewRequestWithContext(ctx, "POST", s.URL, strings.NewReader("small body"))
		response, err := s.client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, response.Body)
		response.Body.Close()
	}
	if reused != 3 {
		t.Errorf("the connection was reused %d times, want 3", reused)
	}
}

// The rest of a body that was not read must not be taken for a request.
func TestLateBodyIsNotARequest(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var requests []string
	s := serveShell(t, "exec <&-; echo ok", func(s *server) {
		next := s.config.Handler
		s.config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			requests = append(requests, r.URL.Path)
			mu.Unlock()
			next.ServeHTTP(w, r)
		})
	})
	smuggled := "GET /smuggled HTTP/1.1\r\nHost: x\r\n\r\n"
	conn, in := s.dial(fmt.Sprintf("POST /first HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\nhalf", 4+len(smuggled)))
	response, err := http.ReadResponse(in, nil)
	if err != nil {
		t.Fatal(err)
	}
	if out, err := io.ReadAll(response.Body); string(out) != "ok\n" || err != nil {
		t.Fatalf("response %q, %v", out, err)
	}
	if err := s.result(); err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(conn, smuggled+"GET /next HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
	_, _ = io.Copy(io.Discard, in)
	mu.Lock()
	defer mu.Unlock()
	if slices.Contains(requests, "/smuggled") {
		t.Errorf("requests: %q", requests)
	}
}

// An idle background process does not keep the response open. With of-watchdog it
// delayed it beyond every timeout.
func TestExitEndsResponse(t *testing.T) {
	t.Parallel()
	inAllModes(t, func(t *testing.T, m Mode) {
		t.Run("group", func(t *testing.T) {
			pid := newPidFile(t)
			s := serveShell(t, "sleep 600 & echo $! >"+string(pid), mode(m))
			s.want(nil, 200, "")
			programtest.Eventually(t, "the rest of the group is killed", func() bool { return !running(pid.read(t)) })
		})
		t.Run("other session", func(t *testing.T) {
			pid := newPidFile(t)
			s := serveShell(t, "setsid sh -c 'echo $$ >"+string(pid)+"; exec sleep 600' & until [ -s "+string(pid)+" ]; do sleep 0.01; done; echo done", mode(m))
			s.want(strings.NewReader("body"), 200, "done\n")
			if !running(pid.read(t)) {
				t.Error("a process outside of the group was killed")
			}
			killPids(fmt.Sprint(pid.read(t)))
		})
	})
}

func TestOutputBeforeExitIsComplete(t *testing.T) {
	t.Parallel()
	s := serveShell(t, "setsid sleep 600 & head -c 60000 /dev/zero; echo $! >&2")
	for range 3 {
		if _, out, err := s.post(nil); err != nil || len(out) != 60000 {
			t.Fatalf("%d bytes, %v", len(out), err)
		}
	}
	programtest.Eventually(t, "the pids are logged", func() bool { return len(s.stderr.lines()) == 3 })
	killPids(s.stderr.String())
}

func TestTimeout(t *testing.T) {
	t.Parallel()
	// It is doubled if a script does not get far enough, because the machine is busy.
	const shortTimeout = 200 * time.Millisecond
	inAllModes(t, func(t *testing.T, m Mode) {
		pid := newPidFile(t)
		s := serveShell(t, "sleep 600 & echo $! >"+string(pid)+"; wait", mode(m))
		for timeout := shortTimeout; !pid.written(); timeout *= 2 {
			response, out, err := s.post(strings.NewReader("body"), "X-Timeout", timeout.String())
			if err != nil || response.StatusCode != 504 {
				t.Fatalf("%v %q, %v", response, out, err)
			}
		}
		programtest.Eventually(t, "the group is killed", func() bool { return !running(pid.read(t)) })
	})
	for _, c := range []struct {
		name, request string
		command       []string
		mode          Mode
		timeout       time.Duration
		status        int // 0: the response is not read
	}{
		{"before the start", "", []string{"cat"}, Streaming, time.Nanosecond, 504},
		{"during the body, serializing", "Content-Length: 10\r\n", []string{"cat"}, Serializing, 100 * time.Millisecond, 504},
		{"during the body, classic", "Content-Length: 10\r\n", []string{"cat"}, Classic, 100 * time.Millisecond, 504},
		{"client does not read", "", []string{"cat", "/dev/zero"}, Streaming, shortTimeout, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, c.command, mode(c.mode), timeout(c.timeout))
			_, in := s.dial("POST / HTTP/1.1\r\nHost: x\r\n" + c.request + "\r\n")
			if c.status != 0 {
				if response, err := http.ReadResponse(in, nil); err != nil || response.StatusCode != c.status {
					t.Errorf("%v, %v", response, err)
				}
			}
			if err := s.result(); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Serve: %v", err)
			}
		})
	}
	t.Run("after output", func(t *testing.T) {
		t.Parallel()
		s := serveShell(t, "echo text; exec sleep 600")
		for timeout := shortTimeout; ; timeout *= 2 {
			response, out, err := s.post(nil, "X-Timeout", timeout.String())
			if err := s.result(); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("Serve: %v", err)
			}
			if response != nil && response.StatusCode == 504 {
				continue // before the output
			}
			if err == nil || out != "text\n" {
				t.Errorf("response %q, %v, want an aborted one", out, err)
			}
			return
		}
	})
}

func TestDisconnectKillsGroupOfGET(t *testing.T) {
	t.Parallel()
	inAllModes(t, func(t *testing.T, m Mode) {
		for _, output := range []string{"", "echo text;"} {
			pid := newPidFile(t)
			s := serveShell(t, output+"sleep 600 & echo $! >"+string(pid)+"; wait", mode(m))
			conn, _ := s.dial("GET / HTTP/1.1\r\nHost: x\r\n\r\n")
			pid.read(t)
			conn.Close()
			if err := s.result(); !errors.Is(err, context.Canceled) {
				t.Errorf("Serve: %v", err)
			}
			programtest.Eventually(t, "the group is killed", func() bool { return !running(pid.read(t)) })
		}
	})
	t.Run("during output", func(t *testing.T) {
		t.Parallel()
		s := serve(t, []string{"cat", "/dev/zero"})
		conn, in := s.dial("GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		_, _ = in.ReadByte()
		conn.Close()
		if err := s.result(); !errors.Is(err, context.Canceled) {
			t.Errorf("Serve: %v", err)
		}
	})
}

// The process must not take an incomplete body for a complete one.
func TestIncompleteBodyKillsProcess(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"length": "Content-Length: 100\r\n\r\npart",
		"chunks": "Transfer-Encoding: chunked\r\n\r\n4\r\npart\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			s := serveShell(t, "cat >"+dir+"/body; echo >"+dir+"/complete")
			conn, _ := s.dial("POST / HTTP/1.1\r\nHost: x\r\n" + text)
			programtest.Eventually(t, "the process has read the first part", func() bool {
				body, _ := os.ReadFile(dir + "/body")
				return string(body) == "part"
			})
			conn.Close()
			if s.result() == nil {
				t.Error("Serve returned nil")
			}
			if _, err := os.Stat(dir + "/complete"); err == nil {
				t.Error("the process reached the end of its input")
			}
		})
	}
	t.Run("invalid", func(t *testing.T) {
		t.Parallel()
		s := serveShell(t, "cat >/dev/null; sleep 600")
		_, in := s.dial("POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n4\r\npart\r\nnonsense\r\n")
		response, err := http.ReadResponse(in, nil)
		if err != nil || response.StatusCode != 400 {
			t.Errorf("%v, %v; Serve: %v", response, err, s.result())
		}
	})
}

// The server's read timeout applies to the body, and not to the process.
func TestReadTimeout(t *testing.T) {
	t.Parallel()
	inAllModes(t, func(t *testing.T, m Mode) {
		t.Run("late body", func(t *testing.T) {
			t.Parallel()
			s := serve(t, []string{"cat"}, mode(m), readTimeout(100*time.Millisecond))
			_, in := s.dial("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n")
			response, err := http.ReadResponse(in, nil)
			if err != nil || response.StatusCode != http.StatusRequestTimeout {
				t.Errorf("%v, %v; Serve: %v", response, err, s.result())
			}
		})
		for _, body := range []string{"body", ""} {
			t.Run("slow process/"+body, func(t *testing.T) {
				t.Parallel()
				s := serveShell(t, "cat; sleep 0.3; echo .", mode(m), readTimeout(100*time.Millisecond))
				s.want(strings.NewReader(body), 200, body+".\n")
			})
		}
	})
}

// "100 Continue" is sent only after the process was started.
func TestExpectContinue(t *testing.T) {
	t.Parallel()
	const request = "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\nExpect: 100-continue\r\n\r\n"
	conn, in := serve(t, []string{"cat"}).dial(request)
	if line, _ := in.ReadString('\n'); line != "HTTP/1.1 100 Continue\r\n" {
		t.Fatalf("first line %q", line)
	}
	_, _ = in.ReadString('\n')
	_, _ = io.WriteString(conn, "body")
	response, err := http.ReadResponse(in, nil)
	if err != nil {
		t.Fatal(err)
	}
	if out, err := io.ReadAll(response.Body); string(out) != "body" || err != nil {
		t.Errorf("response %q, %v", out, err)
	}

	_, in = serve(t, []string{"/nonexistent/program"}).dial(request)
	if line, _ := in.ReadString('\n'); !strings.HasPrefix(line, "HTTP/1.1 500 ") {
		t.Errorf("not started: first line %q", line)
	}
}

// Not parallel, because it measures the heap.
func TestStreamingDoesNotBuffer(t *testing.T) {
	const size, maxGrowth = 64 << 20, 16 << 20
	s := serve(t, []string{"cat"})
	s.want(strings.NewReader("first"), 200, "first")
	var before, during runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	response, err := s.client.Post(s.URL, "", io.LimitReader(zeros{}, size))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	for range 2 {
		if n, err := io.CopyN(io.Discard, response.Body, size/2); err != nil {
			t.Fatalf("after %d bytes: %v", n, err)
		}
		runtime.GC()
		runtime.ReadMemStats(&during)
		if during.HeapInuse > before.HeapInuse+maxGrowth {
			t.Errorf("heap grew from %d to %d bytes", before.HeapInuse, during.HeapInuse)
		}
	}
	if n, err := io.Copy(io.Discard, response.Body); n != 0 || err != nil {
		t.Errorf("%d additional bytes, %v", n, err)
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }

// Concurrent requests that end in all possible ways release all resources.
//
//test:slow
func TestLoad(t *testing.T) {
	programtest.NoLeaks(t)
	rounds := programtest.Rounds(3, 10, 300)
	inAllModes(t, func(t *testing.T, m Mode) {
		s := serveShell(t, `case $Http_X_Do in
			echo) cat;; ignore) exec <&-; echo ok;; fail) exit 7;; hang) echo x; exec sleep 600;;
			fork) sleep 600 & echo ok;; esac`, mode(m))
		actions := []string{"echo", "ignore", "fail", "disconnect", "hang", "fork", "start fails", "echo"}
		var clients sync.WaitGroup
		for client := range 8 {
			clients.Go(func() {
				for i := range rounds {
					action := actions[(client+i)%len(actions)]
					ctx, cancel := context.WithCancel(context.Background())
					if action == "disconnect" {
						action = "hang"
						time.AfterFunc(20*time.Millisecond, cancel)
					}
					body := bytes.NewReader(make([]byte, client*30000))
					request, _ := http.NewRequestWithContext(ctx, "POST", s.URL, body)
					request.Header.Set("X-Do", action)
					switch action {
					case "hang":
						request.Header.Set("X-Timeout", "100ms")
					case "start fails":
						request.Header.Set("X-Large", strings.Repeat("x", 200<<10))
					}
					response, err := s.client.Do(request)
					var out []byte
					if err == nil {
						out, err = io.ReadAll(response.Body)
						response.Body.Close()
					}
					if action == "echo" && (err != nil || len(out) != client*30000) {
						t.Errorf("%d bytes of %d, %v", len(out), client*30000, err)
					}
					cancel()
				}
			})
		}
		clients.Wait()
	})
}

// After end, an output returns exactly the bytes that the pipe contained, even if another
// process continues to write.
func TestOutputEnd(t *testing.T) {
	t.Parallel()
	o, childEnd, err := newOutputPipe()
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	defer childEnd.Close()
	_, _ = childEnd.WriteString(strings.Repeat("x", 3000))
	o.endAfterBufferedData()
	var got []byte
	buf := make([]byte, 1000)
	for {
		n, err := o.Read(buf)
		got = append(got, buf[:n]...)
		if err != nil {
			if !errors.Is(err, io.EOF) {
				t.Error(err)
			}
			break
		}
		if len(got) > 10000 {
			t.Fatal("no EOF")
		}
		_, _ = childEnd.WriteString(strings.Repeat("y", 1000))
	}
	if string(got) != strings.Repeat("x", 3000) {
		t.Errorf("%d bytes, %d of them written after end", len(got), strings.Count(string(got), "y"))
	}
}

// startCall starts the process of a call without its server.
func startCall(t *testing.T, script string) *call {
	t.Helper()
	s := serveShell(t, script, mode(Serializing))
	s.h.once.Do(s.h.init)
	c := newCall(s.h, &wrappedWriter{ResponseWriter: httptest.NewRecorder()}, httptest.NewRequest("GET", "/", nil))
	if err := c.start(time.Time{}, stderrDiscard); err != nil {
		t.Fatal(err)
	}
	return c
}

// If a body is late, net/http reports a disconnect first.
func TestFirstReasonCountsExceptForBody(t *testing.T) {
	t.Parallel()
	c := startCall(t, "exec sleep 600")
	late := &requestbody.Error{Status: 408}
	for _, reason := range []error{context.Canceled, late, context.DeadlineExceeded, context.Canceled} {
		c.kill(reason)
	}
	if err := c.finish(); err != error(late) {
		t.Errorf("finish: %v", err)
	}
}

// The process can exit before its output is found to be too large.
func TestOutputTooLargeAfterExit(t *testing.T) {
	t.Parallel()
	c := startCall(t, "printf 0123456789")
	<-c.child.Done()
	c.readOutput(c.h.Memory.NewBuffer(nil), 9)
	if err := c.finish(); !errors.Is(err, ErrResponseTooLarge) {
		t.Errorf("finish: %v", err)
	}
}

// The output in an ExitError must not be in a buffer that the next request uses.
func TestExitErrorCopiesOutput(t *testing.T) {
	t.Parallel()
	h := &Handler{Mode: Classic}
	h.init()
	space := make([]byte, 4)
	out := h.Memory.NewBuffer(space)
	_, _ = out.Fill(strings.NewReader("this").Read)
	var exit *ExitError
	err := h.reportClassicError(&ExitError{Text: "exit status 1", Code: 1}, out)
	copy(space, "next")
	if !errors.As(err, &exit) || string(exit.Output) != "this" {
		t.Errorf("%v, output %q", err, exit.Output)
	}
}
