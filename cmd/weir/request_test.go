package main_test

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// suggestedCommands returns the commands that make run prints.
func suggestedCommands(t *testing.T) (commands []string) {
	t.Helper()
	text, err := os.ReadFile("../../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	_, recipe, _ := strings.Cut(string(text), "\nrun: ")
	recipe, _, _ = strings.Cut(recipe, "\n\n")
	for _, m := range regexp.MustCompile(`'  (\S[^']*)'`).FindAllStringSubmatch(recipe, -1) {
		commands = append(commands, strings.ReplaceAll(m[1], "$$", "$"))
	}
	return commands
}

// TestCommandsForTheSamples runs the commands that make run suggests, with the built program and the sample
// stack, from zero replicas until everything is scaled to zero again.
//
//test:slow
func TestCommandsForTheSamples(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	text, err := os.ReadFile("../../testdata/stack.yaml")
	if err != nil {
		t.Fatal(err)
	}
	shorter := strings.NewReplacer("zero-after: 20s", "zero-after: 3s", "zero-after: 1m", "zero-after: 4s")
	p := newProgram(t, "WEIR_PROVIDER=local", "WEIR_STACK=testdata/stack.yaml", "WEIR_DATA_DIR=bin/data", "WEIR_BASIC_AUTH_PASSWORD=", "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t))
	p.Binary = programtest.BuildWeir(t)
	p.Write("bin/data/password", programtest.WeirPassword+"\n")
	p.Write("testdata/stack.yaml", shorter.Replace(string(text)))
	for _, name := range []string{"hello", "wc", "slow"} {
		built := programtest.Build(t, "testdata/functions/"+name)
		if err := os.MkdirAll(filepath.Join(p.Dir, "bin/functions"), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(built, filepath.Join(p.Dir, "bin/functions", name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(p.Binary, filepath.Join(p.Dir, "bin/weir-local")); err != nil {
		t.Fatal(err)
	}
	p.Launch().Ready()
	p.get("/status-function/hello").check(t, http.StatusOK, `{"NumberReady":0,"numberRequested":0,`)
	if running := p.Processes("bin/functions"); len(running) > 0 {
		t.Errorf("running before the first request: %v", running)
	}

	const slowResponse = "2s later, from process "
	want := []string{
		"HTTP/1.1 200 OK", "1       3      14", slowResponse, "\nslow ", "\nReplicas: ", "HTTP/1.1 202 Accepted", "State: ", "weir_",
	}
	commands := suggestedCommands(t)
	if len(commands) != len(want) {
		t.Fatalf("the Makefile has %d commands, the test expects %d: %q", len(commands), len(want), commands)
	}
	asyncCall := "/async-call/ID"
	for i, command := range commands {
		command, _, _ = strings.Cut(command, " # ")
		command = strings.NewReplacer("calls ID", "calls "+asyncCall, "localhost:8080", p.Addr, "localhost:8082/metrics", p.MetricsURL).Replace(command)
		cmd := exec.Command("bash", "-c", command)
		cmd.Dir, cmd.Env = p.Dir, p.Env
		out, err := cmd.CombinedOutput()
		if err != nil || !strings.Contains(string(out), want[i]) {
			t.Errorf("%s: %v, %q, want %q in it", command, err, out, want[i])
		}
		if location := regexp.MustCompile(`(?m)^Location: (/async-call/[a-z0-9-]+)\r?$`).FindSubmatch(out); location != nil {
			asyncCall = string(location[1])
		}
		if n := strings.Count(string(out), slowResponse); want[i] == slowResponse && n != 40 {
			t.Errorf("%d of 40 requests succeeded: %q", n, out)
		}
	}
	scaled := regexp.MustCompile(`msg=scaled function=slow\.default from=\d+ to=([3-9]|10) `)
	p.Until("40 concurrent requests with a target of 4 have started more than two replicas", func() bool { return scaled.MatchString(p.Log.String()) })
	p.Until("everything is scaled to zero", func() bool {
		return strings.Count(p.get("/status-functions").text, `"numberRequested":0`) == 3 && len(p.Processes("bin/functions")) == 0
	})
	// The autoscaler updates the explanation every second.
	p.Until("the API explains that it is scaled to zero", func() bool {
		text := p.get("/system/function/slow").text
		return strings.Contains(text, `"reason":"asleep"`) && strings.Contains(text, `"to":0,"reason":"idle"`)
	})
}

// TestLocalBurstFromZero: one wake-up serves 300 concurrent requests.
//
//test:slow
func TestLocalBurstFromZero(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "echo", nil, scaledToZero))
	small, large := []byte("hello"), bytes.Repeat([]byte("0123456789abcdef"), programtest.Rounds(1<<12, 1<<16, 1<<16))
	p.get("/status-function/echo").check(t, http.StatusOK, `{"NumberReady":0,"numberRequested":0,`)
	var all sync.WaitGroup
	for i := range 300 {
		all.Go(func() {
			body := small
			if i%2 == 1 {
				body = large
			}
			path := fmt.Sprintf("/call/%d?q=%%2f", i)
			r, err := p.do(http.MethodPost, "/function/echo"+path, bytes.NewReader(body))
			want := fmt.Sprintf("POST %s %d %x\n", path, len(body), sha256.Sum256(body))
			if err != nil || r.StatusCode != http.StatusOK || r.text != want {
				t.Errorf("%d: %v, %q, want %q", i, err, r.text, want)
			}
		})
	}
	all.Wait()
	if n := p.metric(`weir_wakes_total{function_name="echo.default",result="done"}`); n != 1 {
		t.Errorf("%v wake-ups in the metrics, want 1", n)
	}
	if n := p.metric(`gateway_function_invocation_total{code="200",function_name="echo.default"}`); n != 300 {
		t.Errorf("%v requests in the metrics, want 300", n)
	}
	if n := strings.Count(p.FinalLog(), `msg=woken function=echo.default`); n != 1 {
		t.Errorf("%d wake-ups in the log, want 1", n)
	}
}

//test:slow
func TestRequests(t *testing.T) {
	t.Parallel()
	remote := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "remote %s", r.RequestURI)
	}))
	defer remote.Close()
	p := startLocal(t, "functions:\n"+function(t, "echo", nil, scaledToZero)+
		"  remote:\n    url: "+remote.URL+"\n"+
		"  cat:\n    fprocess: cat\n    environment:\n      mode: streaming\n    annotations:\n      weir/zero: \"true\"\n")

	t.Run("server-sent events", func(t *testing.T) { testEvents(t, p) })
	t.Run("upgraded connection", func(t *testing.T) { testUpgrade(t, p) })
	t.Run("function with a URL", func(t *testing.T) {
		p.get("/function/remote/a/b?c=d").check(t, http.StatusOK, "remote /a/b?c=d")
		p.get("/status-function/remote").check(t, http.StatusOK, `"NumberReady":1`)
	})
	t.Run("function in the Host header", func(t *testing.T) {
		for _, host := range []string{"echo.default", "ECHO.default:8080"} {
			p.get("/system/info?x", "Host: "+host).check(t, http.StatusOK, "GET /system/info?x 0 ")
		}
		p.get("/a", "Host: echo.elsewhere").check(t, http.StatusNotFound)
		p.get("/a", "Host: echo.default.svc.cluster.local").check(t, http.StatusOK, "GET /a 0 ")
		p.get("/function/echo.default/a").check(t, http.StatusOK, "GET /a 0 ")
	})
	t.Run("X-Call-Id", func(t *testing.T) {
		if id := p.get("/function/echo", "X-Call-Id: mine.1_2-3").Header.Get("X-Call-Id"); id != "mine.1_2-3" {
			t.Errorf("the client's ID came back as %q", id)
		}
		if id := p.get("/function/echo").Header.Get("X-Call-Id"); len(id) != 36 {
			t.Errorf("weir's own ID is %q", id)
		}
	})
	t.Run("headers that are not forwarded", func(t *testing.T) {
		r := p.get("/function/echo/dump", "X-Weir-Try: 7", "X-Forwarded-For: 192.0.2.1", "Connection: X-Secret", "X-Secret: 1", "X-Start-Time: 1")
		r.check(t, http.StatusOK, "X-Forwarded-For: 192.0.2.1\r\n", "X-Weir-Local-Proxy: 127.0.0.1")
		for _, header := range []string{"X-Weir-Try", "X-Secret", "X-Start-Time: 1\r"} {
			if strings.Contains(r.text, header) {
				t.Errorf("%s was forwarded: %q", header, r.text)
			}
		}
	})
	t.Run("Range and HEAD", func(t *testing.T) {
		r := p.get("/function/echo/range", "Range: bytes=5-14")
		r.check(t, http.StatusPartialContent)
		if r.text != "5678901234" || r.Header.Get("Content-Range") != "bytes 5-14/10000" {
			t.Errorf("%q of %q", r.text, r.Header.Get("Content-Range"))
		}
		r, err := p.do(http.MethodHead, "/function/echo/range", nil)
		if err != nil || r.ContentLength != 10000 || r.text != "" {
			t.Errorf("HEAD: %v, length %d, body %q", err, r.ContentLength, r.text)
		}
	})
	t.Run("large chunked body", func(t *testing.T) { testStreaming(t, p, programtest.Rounds(10, 100, 1000)<<20) })
}

func testEvents(t *testing.T, p *program) {
	response, err := client.Get(p.URL + "/function/echo/sse")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	lines := bufio.NewReader(response.Body)
	for i := range 3 {
		line, err := lines.ReadString('\n')
		if want := fmt.Sprintf("data: %d\n", i); err != nil || line != want {
			t.Fatalf("%q, %v, want %q", line, err, want)
		}
		_, _ = lines.ReadString('\n')
		// The handler sends the next event only after this request.
		p.get("/function/echo/next").check(t, http.StatusOK)
	}
	if rest, err := io.ReadAll(lines); err != nil || len(rest) > 0 {
		t.Errorf("after the last event: %q, %v", rest, err)
	}
}

func testUpgrade(t *testing.T, p *program) {
	c, err := net.Dial("tcp", p.Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	fmt.Fprintf(c, "GET /function/echo/upgrade HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	received := bufio.NewReader(c)
	response, err := http.ReadResponse(received, nil)
	if err != nil || response.StatusCode != http.StatusSwitchingProtocols || response.Header.Get("Upgrade") != "websocket" {
		t.Fatalf("%v, %v", response, err)
	}
	for _, word := range []string{"one", "two"} {
		fmt.Fprintf(c, "%s\n", word)
		if line, err := received.ReadString('\n'); err != nil || line != "you said "+word+"\n" {
			t.Fatalf("%q, %v", line, err)
		}
	}
	if n := p.inFlight("echo"); n != 1 {
		t.Errorf("%v requests in flight, want 1 while the connection is open", n)
	}
}

// zeros is a body of unknown length that contains only zero bytes.
type zeros struct{ left int }

func (z *zeros) Read(b []byte) (int, error) {
	if z.left == 0 {
		return 0, io.EOF
	}
	n := min(len(b), z.left)
	z.left -= n
	clear(b[:n])
	return n, nil
}

func testStreaming(t *testing.T, p *program, size int) {
	r, _ := http.NewRequest(http.MethodPost, p.URL+"/function/cat", &zeros{size})
	response, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	n, err := io.Copy(io.Discard, response.Body)
	if err != nil || n != int64(size) || response.StatusCode != http.StatusOK {
		t.Errorf("%s, %d of %d bytes came back: %v", response.Status, n, size, err)
	}
	if rss := p.memory(); rss > 200<<20 && !programtest.Race {
		t.Errorf("weir uses %d MiB", rss>>20)
	}
}

//test:slow
func TestProtectedRoutes(t *testing.T) {
	t.Parallel()
	t.Run("without a password", func(t *testing.T) {
		t.Parallel()
		p := newLocal(t, "functions:\n"+function(t, "echo", nil, scaledToZero), "WEIR_BASIC_AUTH_PASSWORD=")
		file := filepath.Join(p.Dir, ".config", "weir", "password")
		var password []byte
		for range 2 { // it is the same after a restart
			p.Launch().Ready()
			p.WaitLog("--username admin --password-stdin < '" + file + "'")
			for _, path := range []string{"/system/functions", "/system/function/echo", "/system/nothing"} {
				r, err := client.Get(p.URL + path)
				if err != nil {
					t.Fatal(err)
				}
				_ = r.Body.Close()
				if r.StatusCode != http.StatusUnauthorized || r.Header.Get("WWW-Authenticate") == "" {
					t.Errorf("%s: %s", path, r.Status)
				}
			}
			before := password
			var err error
			if password, err = os.ReadFile(file); err != nil || len(password) < 26 || before != nil && string(before) != string(password) {
				t.Fatalf("%v: the password has %d bytes, or has changed", err, len(password))
			}
			if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 {
				t.Errorf("%v: the file has the mode %v", err, info.Mode())
			}
			credentials := "Authorization: Basic " + base64.StdEncoding.EncodeToString(append([]byte("admin:"), password...))
			p.get("/system/functions", credentials).check(t, http.StatusOK, `"name":"echo"`)
			p.get("/system/info", credentials).check(t, http.StatusOK, `"orchestration":"local"`)
			p.request(http.MethodPost, "/system/scale-function/echo", `{"replicas":2}`, credentials, "Origin: http://evil.example").
				check(t, http.StatusForbidden, "another origin")
			if r := p.get("/function/echo/dump", credentials, "X-Other: 1"); !strings.Contains(r.text, "X-Other") || strings.Contains(r.text, "Authorization") {
				t.Errorf("the function got %s", r.text)
			}
			if strings.Contains(p.FinalLog(), string(password)) {
				t.Error("the password is in the log")
			}
		}
	})
	t.Run("with a data directory", func(t *testing.T) {
		t.Parallel()
		p := startLocal(t, "functions: {}", "WEIR_BASIC_AUTH_PASSWORD=", "WEIR_DATA_DIR=data")
		p.WaitLog("< '" + filepath.Join(p.Dir, "data", "password") + "'")
	})
	t.Run("without a directory for the password", func(t *testing.T) {
		t.Parallel()
		p := startLocal(t, "functions: {}", "WEIR_BASIC_AUTH_PASSWORD=", "HOME=/dev/null")
		p.WaitLog("set WEIR_BASIC_AUTH_PASSWORD")
		p.get("/system/functions", "Authorization: Basic YWRtaW46").check(t, http.StatusUnauthorized) // admin without a password
	})
	t.Run("with a password file", func(t *testing.T) {
		t.Parallel()
		file := filepath.Join(t.TempDir(), "password")
		if err := os.WriteFile(file, []byte("secret words\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		p := startLocal(t, "functions:\n"+function(t, "echo", nil, scaledToZero), "WEIR_BASIC_AUTH_PASSWORD=", "WEIR_BASIC_AUTH_PASSWORD_FILE="+file, "WEIR_BASIC_AUTH_USER=user")
		p.get("/system/functions").check(t, http.StatusUnauthorized, "WEIR_BASIC_AUTH_PASSWORD")
		p.get("/healthz").check(t, http.StatusOK)
		for password, status := range map[string]int{"secret words": http.StatusOK, "secret words\n": http.StatusUnauthorized, "": http.StatusUnauthorized} {
			r, _ := http.NewRequest(http.MethodGet, p.URL+"/system/functions", nil)
			r.SetBasicAuth("user", password)
			response, err := client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			_ = response.Body.Close()
			if response.StatusCode != status {
				t.Errorf("password %q: %s, want %d", password, response.Status, status)
			}
		}
		if strings.Contains(p.FinalLog(), "secret words") {
			t.Error("the password is in the log")
		}
	})
}

// TestRequestLimits: of three requests to a function with one slot one runs, one
// waits for WEIR_HOLD_TIMEOUT, and one is rejected at once.
//
//test:slow
func TestRequestLimits(t *testing.T) {
	t.Parallel()
	one := function(t, "one", []string{"max_inflight: 1"}, []string{`weir/max: "1"`})
	p := startLocal(t, "functions:\n"+one, "WEIR_MAX_BODY=1Ki", "WEIR_HOLD_REQUESTS=1", "WEIR_HOLD_TIMEOUT=2s")
	// On a busy machine the replica may need longer than that to start.
	programtest.Eventually(t, "the function responds", func() bool { return p.get("/function/one").StatusCode == http.StatusOK })
	programtest.Eventually(t, "its slot is free", func() bool { return p.inFlight("one") == 0 })
	var all sync.WaitGroup
	results := make([]result, 3)
	for i := range results {
		all.Go(func() { results[i], _ = p.do(http.MethodGet, "/function/one?ms=6000", nil) })
	}
	all.Wait()
	statuses := []int{}
	for _, r := range results {
		if r.Response == nil {
			t.Fatal("a request got no response")
		}
		statuses = append(statuses, r.StatusCode)
		if r.StatusCode == http.StatusServiceUnavailable && (r.Header.Get("Retry-After") == "" || !strings.Contains(r.text, "one.default")) {
			t.Errorf("%v %q", r.Header, r.text)
		}
	}
	slices.Sort(statuses)
	if !slices.Equal(statuses, []int{200, 503, 503}) {
		t.Errorf("%v, want 200, 503, 503", statuses)
	}
	for _, reason := range []string{"hold_requests", "full"} {
		if n := p.metric(fmt.Sprintf(`weir_refusals_total{function_name="one.default",reason=%q}`, reason)); n != 1 {
			t.Errorf("%v rejected requests with reason %s, want 1", n, reason)
		}
	}
	// This comes last, because an aborted upload can hold the replica's slot for a moment after its 413.
	for name, body := range map[string]io.Reader{"with a length": bytes.NewReader(make([]byte, 1025)), "chunked": &zeros{1025}} {
		r, err := p.do(http.MethodPost, "/function/one", body)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		r.check(t, http.StatusRequestEntityTooLarge, "1024")
	}
}

// TestMalformedRequests sends raw bytes. If two programs could interpret a request
// differently, weir either rejects it or forwards it in an unambiguous form.
//
//test:slow
func TestMalformedRequests(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "echo", nil, scaledToZero))
	p.get("/function/echo").check(t, http.StatusOK)
	const host, end = "Host: x\r\n", "Connection: close\r\n\r\n"
	get := func(target string) string { return "GET " + target + " HTTP/1.1\r\n" + host + end }
	post := func(header, body string) string {
		return "POST /function/echo/p HTTP/1.1\r\n" + host + header + end + body
	}
	for name, c := range map[string]struct {
		request   string
		halfClose bool
		responses []string // prefixes, in order
		body      string
	}{
		"HTTP/1.0":                     {request: "GET /function/echo/a?b=c HTTP/1.0\r\n\r\n", responses: []string{"HTTP/1.0 200"}, body: "GET /a?b=c 0"},
		"HTTP/1.0, chunked":            {request: "POST /function/echo HTTP/1.0\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", responses: []string{"HTTP/1.1 400"}},
		"pipelined":                    {request: "GET /function/echo/1 HTTP/1.1\r\n" + host + "\r\n" + "GET /function/echo/2 HTTP/1.1\r\n" + host + "\r\n" + get("/function/echo/3"), responses: []string{"HTTP/1.1 200", "HTTP/1.1 200", "HTTP/1.1 200"}, body: "GET /3 0"},
		"long header":                  {request: "GET /function/echo HTTP/1.1\r\n" + host + "X: " + strings.Repeat("x", 60000) + "\r\n" + end, responses: []string{"HTTP/1.1 200"}},
		"too long header":              {request: "GET /function/echo HTTP/1.1\r\n" + host + "X: " + strings.Repeat("x", 100000) + "\r\n" + end, responses: []string{"HTTP/1.1 431"}},
		"half-closed":                  {request: get("/function/echo?ms=5000"), halfClose: true},
		"half-closed within the body":  {request: post("Content-Length: 9\r\n", "short"), halfClose: true},
		"Expect":                       {request: post("Content-Length: 5\r\nExpect: 100-continue\r\n", "hello"), responses: []string{"HTTP/1.1 100", "HTTP/1.1 200"}, body: "POST /p 5"},
		"unknown Expect":               {request: post("Content-Length: 5\r\nExpect: something\r\n", "hello"), responses: []string{"HTTP/1.1 417"}},
		"two different lengths":        {request: post("Content-Length: 4\r\nContent-Length: 5\r\n", "hello"), responses: []string{"HTTP/1.1 400"}},
		"the same length twice":        {request: post("Content-Length: 5\r\nContent-Length: 5\r\n", "hello"), responses: []string{"HTTP/1.1 200"}, body: "POST /p 5"},
		"length with a sign":           {request: post("Content-Length: +5\r\n", "hello"), responses: []string{"HTTP/1.1 400"}},
		"length and chunked":           {request: post("Content-Length: 4\r\nTransfer-Encoding: chunked\r\n", "0\r\n\r\nGET /function/echo/smuggled HTTP/1.1\r\n"), responses: []string{"HTTP/1.1 400"}},
		"unknown transfer encoding":    {request: post("Transfer-Encoding: xchunked\r\n", "0\r\n\r\n"), responses: []string{"HTTP/1.1 501"}},
		"chunked twice":                {request: post("Transfer-Encoding: chunked, chunked\r\n", "0\r\n\r\n"), responses: []string{"HTTP/1.1 501"}},
		"space before the colon":       {request: post("Transfer-Encoding : chunked\r\n", "0\r\n\r\n"), responses: []string{"HTTP/1.1 400"}},
		"invalid chunk":                {request: post("Transfer-Encoding: chunked\r\n", "5\r\nhello\r\nzz\r\n"), responses: []string{"HTTP/1.1 400"}, body: "request body"},
		"chunks without CR":            {request: post("Transfer-Encoding: chunked\r\n", "5\nhello\n0\n\n"), responses: []string{"HTTP/1.1 400"}},
		"OPTIONS *":                    {request: "OPTIONS * HTTP/1.1\r\n" + host + end, responses: []string{"HTTP/1.1 200"}},
		"CONNECT":                      {request: "CONNECT example.com:443 HTTP/1.1\r\nHost: example.com:443\r\n" + end, responses: []string{"HTTP/1.1 400"}},
		"absolute URL":                 {request: get("http://elsewhere.example/function/echo/a?b"), responses: []string{"HTTP/1.1 200"}, body: "GET /a?b 0"},
		"absolute URL of a function":   {request: get("http://echo.default/a"), responses: []string{"HTTP/1.1 200"}, body: "GET /a 0"},
		"absolute URL of /system":      {request: get("http://elsewhere.example/system/functions"), responses: []string{"HTTP/1.1 401"}},
		"absolute URL of another host": {request: get("http://example.com/"), responses: []string{"HTTP/1.1 404"}},
		"no Host":                      {request: "GET /function/echo HTTP/1.1\r\n" + end, responses: []string{"HTTP/1.1 400"}},
		"two Hosts":                    {request: "GET /function/echo HTTP/1.1\r\n" + host + host + end, responses: []string{"HTTP/1.1 400"}},
		"invalid Host":                 {request: "GET /function/echo HTTP/1.1\r\nHost: a b\r\n" + end, responses: []string{"HTTP/1.1 400"}},
		"invalid method":               {request: "G@T /function/echo HTTP/1.1\r\n" + host + end, responses: []string{"HTTP/1.1 400"}},
		"unknown method":               {request: "BREW /function/echo HTTP/1.1\r\n" + host + end, responses: []string{"HTTP/1.1 200"}, body: "BREW / 0"},
		"space in the target":          {request: get("/function/echo/a b"), responses: []string{"HTTP/1.1 400"}},
		"escaped /system":              {request: get("/%73ystem/functions"), responses: []string{"HTTP/1.1 404"}},
		"zero byte in a header":        {request: "GET /function/echo HTTP/1.1\r\n" + host + "A: b\x00c\r\n" + end, responses: []string{"HTTP/1.1 400"}},
		"HTTP/9.9":                     {request: "GET /function/echo HTTP/9.9\r\n" + host + end, responses: []string{"HTTP/1.1 505"}},
	} {
		t.Run(name, func(t *testing.T) {
			received := p.raw(c.halfClose, c.request)
			rest := received
			for _, response := range c.responses {
				i := strings.Index(rest, response)
				if i < 0 {
					t.Fatalf("%.600q, want %q", received, c.responses)
				}
				rest = rest[i+len(response):]
			}
			if n := strings.Count(received, "HTTP/1."); n > len(c.responses) || !strings.Contains(received, c.body) {
				t.Errorf("%.600q, want %q with %q", received, c.responses, c.body)
			}
			if strings.Contains(received, "smuggled") {
				t.Errorf("a request within a body was executed: %q", received)
			}
		})
	}
}
