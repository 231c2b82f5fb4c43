package main_test

import (
	"bufio"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/command/cli"
	"github.com/weir-run/weir/internal/command/server"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/test/support/programtest"
)

// These variables make the test binary run as weir, or as the handler of a function.
// It contains the code of both, and linking weir again would take longer than most
// tests.
const (
	weirMark    = "TEST_WEIR"
	handlerMark = "TEST_HANDLER"
)

func TestMain(m *testing.M) {
	if os.Getenv(handlerMark) != "" {
		handle()
	}
	if os.Getenv(weirMark) != "" {
		os.Exit(cli.Main(os.Args[1:], server.Options{Version: "dev", Commit: "unknown", Queue: func(c *queue.Config) {
			c.Store = wrapStore(c.Store)
			c.Callbacks.MaxAge = max(c.MaxAge, 24*time.Hour) // for the callbacks of old fixtures
		}}))
	}
	os.Exit(m.Run())
}

// program is a running instance of weir.
type program struct {
	*programtest.Weir
	t testing.TB
}

// newProgram returns weir, which is not started yet.
func newProgram(t testing.TB, env ...string) *program {
	t.Helper()
	return asTestBinary(t, programtest.NewWeir(t, env...))
}

// newLocal returns weir with a stack; it is not started yet.
func newLocal(t testing.TB, stack string, env ...string) *program {
	t.Helper()
	return asTestBinary(t, programtest.NewLocalWeir(t, stack, env...))
}

func asTestBinary(t testing.TB, w *programtest.Weir) *program {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	w.Binary, w.Env = self, append(w.Env, weirMark+"=1")
	return &program{w, t}
}

// startLocal starts weir with a stack, and waits until it is ready.
func startLocal(t testing.TB, stack string, env ...string) *program {
	t.Helper()
	p := newLocal(t, stack, env...)
	p.Launch().Ready()
	return p
}

// result is a response with its body.
type result struct {
	*http.Response
	text string
}

// client closes its connections, because tests count those of weir.
var client = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true, DialContext: (&net.Dialer{Timeout: programtest.WaitTimeout}).DialContext},
	Timeout:       programtest.WaitTimeout,
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// do sends a request, with the password if the route needs it. Headers have the form
// "Name: value".
func (p *program) do(method, path string, body io.Reader, headers ...string) (result, error) {
	return p.doWith(client, method, path, body, headers...)
}

func (p *program) doWith(client *http.Client, method, path string, body io.Reader, headers ...string) (result, error) {
	r, err := http.NewRequestWithContext(context.Background(), method, p.URL+path, body)
	if err != nil {
		return result{}, err
	}
	if strings.HasPrefix(path, "/system/") || method == http.MethodDelete {
		r.SetBasicAuth("admin", programtest.WeirPassword)
	}
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		if name == "Host" {
			r.Host = value
			continue
		}
		r.Header.Set(name, value)
	}
	response, err := client.Do(r)
	if err != nil {
		return result{}, err
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	return result{response, string(text)}, err
}

// request is do for a request that must get a response.
func (p *program) request(method, path, body string, headers ...string) result {
	p.t.Helper()
	r, err := p.do(method, path, strings.NewReader(body), headers...)
	if err != nil {
		p.t.Fatal(err)
	}
	return r
}

func (p *program) get(path string, headers ...string) result {
	p.t.Helper()
	return p.request(http.MethodGet, path, "", headers...)
}

// check compares the status, and looks for texts in the body.
func (r result) check(t testing.TB, status int, texts ...string) {
	t.Helper()
	if r.Response == nil {
		t.Fatal("no response")
	}
	if r.StatusCode != status {
		t.Errorf("%s: %s %q, want %d", r.Request.URL, r.Status, r.text, status)
	}
	for _, text := range texts {
		if !strings.Contains(r.text, text) {
			t.Errorf("%s: %q, want %q in it", r.Request.URL, r.text, text)
		}
	}
}

// startRequests sends n requests at once. The returned function waits for the responses,
// and returns how many have status 200.
func (p *program) startRequests(n int, path string) (wait func() int) {
	var all sync.WaitGroup
	var succeeded atomic.Int64
	for range n {
		all.Go(func() {
			r, err := p.do(http.MethodPost, path, strings.NewReader("hello"))
			switch {
			case err != nil:
				p.t.Logf("%s: %v", path, err)
			case r.StatusCode != http.StatusOK:
				p.t.Logf("%s: %s %q", path, r.Status, r.text)
			default:
				succeeded.Add(1)
			}
		})
	}
	return func() int {
		all.Wait()
		return int(succeeded.Load())
	}
}

// raw sends bytes over a new connection, and returns everything that it receives. With
// halfClose it closes the sending side first.
func (p *program) raw(halfClose bool, text string) string {
	p.t.Helper()
	c, err := net.Dial("tcp", p.Addr)
	if err != nil {
		p.t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	if _, err := io.WriteString(c, text); err != nil {
		p.t.Fatal(err)
	}
	if halfClose {
		_ = c.(*net.TCPConn).CloseWrite()
	}
	back, err := io.ReadAll(c)
	if err != nil && !strings.Contains(err.Error(), "reset") {
		p.t.Errorf("%.80q: %v", text, err)
	}
	return string(back)
}

// metric returns the value of a series, or 0 if it does not exist.
func (p *program) metric(series string) float64 {
	p.t.Helper()
	response, err := client.Get(p.MetricsURL)
	if err != nil {
		p.t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		p.t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, series+" "); ok {
			value, err := strconv.ParseFloat(strings.TrimSpace(rest), 64)
			if err != nil {
				p.t.Fatal(err)
			}
			return value
		}
	}
	return 0
}

// inFlight returns how many requests to a function are running or waiting.
func (p *program) inFlight(name string) float64 {
	return p.metric(fmt.Sprintf(`gateway_function_invocation_inflight{function_name="%s.default"}`, name))
}

// memory returns the resident memory of weir in bytes.
func (p *program) memory() int {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Pid()))
	for line := range strings.Lines(string(text)) {
		var kib int
		if _, err := fmt.Sscanf(line, "VmRSS: %d kB", &kib); err == nil {
			return kib << 10
		}
	}
	return 0
}

// handle runs the handler of the tests' functions, an HTTP server on $PORT:
//
//	/…?ms=N   after N ms: method, request URI, length and hash of the body
//	/sse      three events; each of the last two follows a request to /next
//	/upgrade  an upgraded connection that echoes lines
//	/range    ten thousand digits, with support for ranges
//	/dump     the header of the request
//	/env      the environment
func handle() {
	signal.Ignore(syscall.SIGHUP)
	mux := http.NewServeMux()
	next := make(chan struct{})
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		hash := sha256.New()
		n, err := io.Copy(hash, r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if ms, err := strconv.Atoi(r.URL.Query().Get("ms")); err == nil {
			time.Sleep(time.Duration(ms) * time.Millisecond)
		}
		fmt.Fprintf(w, "%s %s %d %x\n", r.Method, r.RequestURI, n, hash.Sum(nil))
	})
	mux.HandleFunc("/sse", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		for i := range 3 {
			fmt.Fprintf(w, "data: %d\n\n", i)
			_ = http.NewResponseController(w).Flush()
			select {
			case <-next:
			case <-r.Context().Done():
				return
			}
		}
	})
	mux.HandleFunc("/crash", func(http.ResponseWriter, *http.Request) { os.Exit(1) })
	mux.HandleFunc("/next", func(http.ResponseWriter, *http.Request) { next <- struct{}{} })
	mux.HandleFunc("/upgrade", func(w http.ResponseWriter, r *http.Request) {
		c, rw, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer func() { _ = c.Close() }()
		fmt.Fprintf(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", r.Header.Get("Upgrade"))
		for lines := bufio.NewScanner(rw); lines.Scan(); {
			fmt.Fprintf(c, "you said %s\n", lines.Text())
		}
	})
	mux.HandleFunc("/range", func(w http.ResponseWriter, r *http.Request) {
		http.ServeContent(w, r, "digits.txt", time.Time{}, strings.NewReader(strings.Repeat("0123456789", 1000)))
	})
	mux.HandleFunc("/env", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, strings.Join(os.Environ(), "\n")) })
	mux.HandleFunc("/dump", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "Host: %s\n", r.Host)
		_ = r.Header.Write(w)
	})
	fmt.Fprintln(os.Stderr, http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), mux))
	os.Exit(1)
}

// function returns the entry of a function for a stack. Its handler is the test
// binary; environment and annotations are lines of YAML.
func function(t testing.TB, name string, environment, annotations []string) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return stackEntry(name, self, append([]string{handlerMark + `: "1"`, "GORACE: atexit_sleep_ms=0"}, environment...), annotations)
}

// stackEntry returns a server that may have copies, as on Kubernetes.
func stackEntry(name, program string, environment, annotations []string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "  %s:\n    fprocess: %s\n    environment:\n      mode: http\n", name, program)
	for _, line := range environment {
		fmt.Fprintf(&b, "      %s\n", line)
	}
	b.WriteString("    annotations:\n      weir/type: capacity\n")
	if !slices.ContainsFunc(annotations, func(line string) bool { return strings.HasPrefix(line, "weir/max:") }) {
		b.WriteString("      weir/max: 20\n")
	}
	for _, line := range annotations {
		fmt.Fprintf(&b, "      %s\n", line)
	}
	return b.String()
}

// scaledToZero are the annotations of a function that starts with its first request.
var scaledToZero = []string{`weir/zero: "true"`, `weir/zero-after: 10m`}
