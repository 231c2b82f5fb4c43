package httpserver

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/http/socket"
	"github.com/weir-run/weir/test/support/programtest"
)

// startServer serves handler until the test ends.
func startServer(t testing.TB, handler http.HandlerFunc, set ...func(*Server)) (*Server, string) {
	t.Helper()
	l, err := socket.ListenHTTP("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Handler: handler, Logf: t.Logf}
	for _, f := range set {
		f(s)
	}
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		_ = s.Close()
		if err := <-done; err != http.ErrServerClosed {
			t.Errorf("Serve returned %v", err)
		}
		programtest.Eventually(t, "all connections are closed", func() bool { return s.Connections() == 0 })
		if n := s.pending.Load(); n != 0 {
			t.Errorf("%d bytes are still reserved", n)
		}
	})
	programtest.Eventually(t, "Serve has begun", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.listener != nil
	})
	return s, l.Addr().String()
}

func dial(t testing.TB, addr string) *net.TCPConn {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	return c.(*net.TCPConn)
}

// echo describes the request in the response. Its behaviour depends on the path.
func echo(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	control := http.NewResponseController(w)
	text := fmt.Sprintf("%s %s %s host=%s length=%d body=%q trailer=%v x=%q err=%v", r.Method, r.RequestURI, r.Proto, r.Host, r.ContentLength, body, r.Trailer, r.Header["X"], err)
	switch r.URL.Path {
	case "/status/204", "/status/304":
		var status int
		fmt.Sscanf(r.URL.Path, "/status/%d", &status)
		w.WriteHeader(status)
		return
	case "/length":
		w.Header().Set("Content-Length", fmt.Sprint(len(text)))
	case "/flush":
		io.WriteString(w, "first,")
		control.Flush()
	case "/long":
		text = strings.Repeat("0123456789", 1000)
	case "/long-length":
		text = strings.Repeat("0123456789", 1000)
		w.Header().Set("Content-Length", "10000")
	case "/trailer":
		w.Header().Set("Trailer", "T")
		defer w.Header().Set("T", "end")
	case "/late-trailer":
		io.WriteString(w, "a")
		control.Flush()
		defer w.Header().Set(http.TrailerPrefix+"T", "end")
	case "/close":
		w.Header().Set("Connection", "close")
	case "/early-hints":
		w.Header().Set("Link", "</a>")
		w.WriteHeader(http.StatusEarlyHints)
		w.Header().Del("Link")
	case "/type":
		w.Header().Set("Content-Type", "a/b")
	case "/html":
		text = "<html>"
	case "/no-type":
		w.Header()["Content-Type"] = nil
	case "/empty":
		return
	case "/short":
		w.Header().Set("Content-Length", "1000")
	case "/injection":
		w.Header()["X"] = []string{"a\r\nB: c"}
	}
	io.WriteString(w, text)
}

// exchange sends data, and describes the responses until the server closes the connection.
func exchange(t testing.TB, addr, data string) string {
	t.Helper()
	c := dial(t, addr)
	if _, err := io.WriteString(c, data); err != nil {
		t.Fatal(err)
	}
	method, _, _ := strings.Cut(data, " ")
	var out strings.Builder
	for in := bufio.NewReader(c); ; {
		r, err := http.ReadResponse(in, &http.Request{Method: method})
		if err != nil {
			fmt.Fprintf(&out, "end: %v", err)
			return out.String()
		}
		body, err := io.ReadAll(r.Body)
		if len(body) > 300 {
			body = fmt.Appendf(nil, "%d bytes, %x", len(body), sha256.Sum256(body))
		}
		if r.Header.Get("Date") != "" {
			r.Header.Set("Date", "now")
		}
		fmt.Fprintf(&out, "%s %s %v length %d %v %q %v trailer %v\n", r.Proto, r.Status, r.Header, r.ContentLength, r.TransferEncoding, body, err, r.Trailer)
	}
}

// TestLikeNetHTTP sends requests to this server and to that of net/http. Differences are listed
// with their reasons.
func TestLikeNetHTTP(t *testing.T) {
	t.Parallel()
	_, ours := startServer(t, echo)
	reference := httptest.NewServer(http.HandlerFunc(echo))
	t.Cleanup(reference.Close)
	theirs := reference.Listener.Addr().String()
	const end = "Host: h\r\nConnection: close\r\n\r\n"
	get := func(path string) string { return "GET " + path + " HTTP/1.1\r\n" + end }
	post := func(fields, body string) string { return "POST / HTTP/1.1\r\n" + fields + end + body }
	for name, c := range map[string]struct {
		data string
		// want is a part of the response if it is to differ from that of net/http.
		want string
	}{
		"GET":                 {data: get("/a?b=c")},
		"keep-alive":          {data: "GET /1 HTTP/1.1\r\nHost: h\r\n\r\n" + get("/2")},
		"HTTP/1.0":            {data: "GET / HTTP/1.0\r\n\r\n"},
		"HTTP/1.0 keep-alive": {data: "GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\nGET / HTTP/1.0\r\n\r\n"},
		"HTTP/1.0 flush":      {data: "GET /flush HTTP/1.0\r\nConnection: keep-alive\r\n\r\n"},
		"HEAD":                {data: "HEAD / HTTP/1.1\r\n" + end},
		"HEAD length":         {data: "HEAD /length HTTP/1.1\r\n" + end},
		"HEAD long":           {data: "HEAD /long HTTP/1.1\r\n" + end, want: "length 10000"},
		"HEAD empty":          {data: "HEAD /empty HTTP/1.1\r\n" + end},
		"204":                 {data: get("/status/204")},
		"304":                 {data: get("/status/304")},
		"length":              {data: get("/length")},
		"flush":               {data: get("/flush")},
		"long":                {data: get("/long")},
		"long with length":    {data: get("/long-length")},
		"trailer":             {data: get("/trailer")},
		"late trailer":        {data: get("/late-trailer")},
		"handler closes":      {data: "GET /close HTTP/1.1\r\nHost: h\r\n\r\nGET / HTTP/1.1\r\nHost: h\r\n\r\n"},
		"early hints":         {data: get("/early-hints")},
		"type":                {data: get("/type")},
		"sniffed type":        {data: get("/html")},
		"no type":             {data: get("/no-type")},
		"empty":               {data: get("/empty")},
		"short response":      {data: get("/short")},
		"injection":           {data: get("/injection")},
		"body":                {data: post("Content-Length: 5\r\n", "hello")},
		"chunked":             {data: post("Transfer-Encoding: chunked\r\n", "3\r\nabc\r\n2;e=1\r\nde\r\n0\r\n\r\n")},
		"request trailer":     {data: post("Trailer: A\r\nTransfer-Encoding: chunked\r\n", "1\r\nx\r\n0\r\nA: b\r\n\r\n")},
		"chunked, pipelined":  {data: "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n" + get("/next")},
		"expect":              {data: post("Expect: 100-continue\r\nContent-Length: 2\r\n", "hi")},
		"unknown expect":      {data: post("Expect: tea\r\nContent-Length: 2\r\n", "hi"), want: "HTTP/1.1 417 Expectation Failed"},
		"absolute target":     {data: "GET http://other/a HTTP/1.1\r\n" + end},
		"options *":           {data: "OPTIONS * HTTP/1.1\r\n" + end},
		"connect":             {data: "CONNECT h:80 HTTP/1.1\r\n" + end, want: "CONNECT h:80 HTTP/1.1 host=h:80"}, // net/http's headers depend on the version of Go
		"repeated header":     {data: "GET / HTTP/1.1\r\nX: 1\r\nx:2 \r\n" + end},
		"line feeds only":     {data: "GET / HTTP/1.1\nHost: h\nConnection: close\n\n"},
		"empty lines before":  {data: "\r\n\r\n" + get("/"), want: "200 OK"}, // RFC 9112, 2.2
		"equal lengths":       {data: post("Content-Length: 2\r\nContent-Length: 2\r\n", "hi")},
		"escaped target":      {data: get("/a%20b?c=%41")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := exchange(t, ours, c.data)
			if c.want != "" {
				if !strings.Contains(got, c.want) {
					t.Errorf("got\n%s\nwant %s", got, c.want)
				}
				return
			}
			if want := exchange(t, theirs, c.data); got != want {
				t.Errorf("got\n%s\nnet/http:\n%s", got, want)
			}
		})
	}
}

// A response that began before the handler returned has not announced the end of the connection, so the
// client may send its next request after a long body that nobody has read.
func TestLongUnreadBodyAfterFlush(t *testing.T) {
	_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.URL.Path)
		_ = http.NewResponseController(w).Flush()
	})
	c := dial(t, addr)
	fmt.Fprintf(c, "POST /first HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%sGET /second HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n",
		2*maxDiscardBytes, make([]byte, 2*maxDiscardBytes))
	if text, err := io.ReadAll(c); !strings.Contains(string(text), "/second") {
		t.Errorf("no response to the second request: %q, %v", text, err)
	}
}

func BenchmarkKeepAlive(b *testing.B) {
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header()["Content-Type"] = []string{"text/plain"}
		io.WriteString(w, "hello")
	})
	reference := httptest.NewServer(handler)
	b.Cleanup(reference.Close)
	_, ours := startServer(b, handler)
	for name, addr := range map[string]string{"httpserver": ours, "net-http": reference.Listener.Addr().String()} {
		b.Run(name, func(b *testing.B) {
			c := dial(b, addr)
			in := bufio.NewReader(c)
			for b.Loop() {
				io.WriteString(c, "GET / HTTP/1.1\r\nHost: localhost\r\nUser-Agent: bench\r\nAccept: */*\r\n\r\n")
				r, err := http.ReadResponse(in, nil)
				if err != nil {
					b.Fatal(err)
				}
				io.Copy(io.Discard, r.Body)
			}
		})
	}
}
