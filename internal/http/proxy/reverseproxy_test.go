package proxy

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/http/requestbody"
)

// A pair is this proxy and httputil.ReverseProxy in front of the same upstream.
//
// These differences are allowed:
//   - This proxy forwards the request target without any change; ReverseProxy
//     parses and reassembles it.
//   - This proxy repairs responses as RFC 9112 says. ReverseProxy rejects some of them,
//     drops headers with a space before the colon, and does not decode chunks in HTTP/1.0.
//   - ReverseProxy adds a guessed Content-Type if there is none.
//   - ReverseProxy forwards the upstream's 100 Continue.
//   - This proxy's server adds a Content-Length to a response that ends before
//     anything was flushed.
//   - This proxy forwards a Content-Length of 0 from the client.
//   - This proxy drops the leading zeros of a response's Content-Length.
//   - ReverseProxy forwards the trailers of a request without their values.
//   - This proxy adds X-Duration-Seconds and drops fwatchdog's own headers.
type pair struct {
	ours   *proxyServer
	theirs *httptest.Server

	mu       sync.Mutex
	response string
	received []received
}

// received is a request that the upstream received.
type received struct {
	method, host, body string
	length             int64
	header             http.Header
	complete           bool
}

func (r received) String() string {
	return fmt.Sprintf("%s host=%q length=%d whole=%v %v body=%q",
		r.method, r.host, r.length, r.complete, r.header, r.body)
}

// newPair starts both proxies. The upstream responds to each request with p.response
// and closes the connection.
func newPair(t testing.TB) *pair {
	t.Helper()
	p := &pair{}
	raw := rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
		r, err := http.ReadRequest(br)
		if err != nil {
			return
		}
		body, err := io.ReadAll(r.Body)
		p.mu.Lock()
		p.received = append(p.received, received{r.Method, r.Host, string(body), r.ContentLength, r.Header, err == nil})
		response := p.response
		p.mu.Unlock()
		if err == nil {
			io.WriteString(c, response)
		}
	})
	p.ours = newProxyServer(t, viaServe, newProxy(t, raw))
	p.ours.timeout = maxWait
	target, err := url.Parse(raw)
	if err != nil {
		t.Fatal(err)
	}
	transport := &http.Transport{DisableCompression: true, DisableKeepAlives: true}
	p.theirs = httptest.NewUnstartedServer(&httputil.ReverseProxy{
		Transport: transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = target.Scheme, target.Host
			r.Out.Host = r.In.Host
			r.Out.URL.RawQuery = r.In.URL.RawQuery
			for _, name := range []string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"} {
				if v := r.In.Header[name]; v != nil {
					r.Out.Header[name] = v
				}
			}
		},
		ErrorLog: discardLog,
	})
	p.theirs.Config.ErrorLog = discardLog
	p.theirs.Start()
	t.Cleanup(p.theirs.Close)
	return p
}

// reply is a response that the client received.
type reply struct {
	status   int // 0 means that there was no response
	header   http.Header
	body     string
	trailer  http.Header
	complete bool
}

// exchange sends a request to one of the two proxies. It returns what the client and
// the upstream received.
func (p *pair) exchange(t testing.TB, server net.Listener, request, response string) (reply, []received) {
	t.Helper()
	p.mu.Lock()
	p.response, p.received = response, nil
	p.mu.Unlock()
	// The upstream has closed the idle connections. Other tests check that this proxy
	// detects that.
	p.ours.p.dropIdle()
	c, err := net.Dial("tcp", server.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(maxWait))
	io.WriteString(c, request)
	method, _, _ := strings.Cut(request, " ")
	res, body, err := readResponse(bufio.NewReader(c), method)
	var timeout net.Error
	if errors.As(err, &timeout) && timeout.Timeout() {
		t.Fatalf("no response to %q with %q", request, response)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if res == nil {
		return reply{}, p.received
	}
	h := res.Header
	for _, name := range []string{"Date", "X-Duration-Seconds", "Content-Type", "Connection"} {
		h.Del(name)
	}
	if n, err := strconv.ParseUint(h.Get("Content-Length"), 10, 63); err == nil {
		h["Content-Length"][0] = strconv.FormatUint(n, 10)
	}
	return reply{res.StatusCode, h, body, res.Trailer, err == nil}, slices.Clone(p.received)
}

// compareRequest sends the same request through both proxies and compares what the
// upstream received.
func (p *pair) compareRequest(t testing.TB, request string) {
	t.Helper()
	a, ours := p.exchange(t, p.ours.Listener, request, okResponse)
	b, theirs := p.exchange(t, p.theirs.Listener, request, okResponse)
	// This proxy rejects invalid trailers and hosts. ReverseProxy drops such trailers
	// and corrects such hosts.
	stricter := a.status == http.StatusBadRequest && (len(ours) == 0 || !ours[0].complete)
	if a.status != b.status && !stricter && !(a.status >= 400 && b.status >= 400) {
		t.Errorf("%q: status %d, ReverseProxy %d", request, a.status, b.status)
	}
	if len(ours) == 0 || len(theirs) == 0 {
		if len(ours) > 0 && ours[0].complete && a.status == 200 {
			t.Errorf("%q: the upstream received %v, but nothing through ReverseProxy", request, ours)
		}
		return
	}
	for _, side := range [][]received{ours, theirs} {
		side[0].header.Del("Connection") // from ReverseProxy's transport without keep-alive
		if side[0].header.Get("User-Agent") == "" {
			side[0].header.Del("User-Agent") // ReverseProxy drops an empty one
		}
		if side[0].length == 0 {
			side[0].header.Del("Content-Length")
		}
	}
	if x, y := ours[0].String(), theirs[0].String(); ours[0].complete && theirs[0].complete && x != y {
		t.Errorf("%q: the upstream received\n%s\nthrough ReverseProxy\n%s", request, x, y)
	}
}

// repaired matches responses that only this proxy repairs.
var repaired = regexp.MustCompile(`(?i)[ \t]:|^HTTP/1\.0(?s:.*)transfer-encoding`)

// compareResponse sends the same response through both proxies and compares what the
// clients received. A response that this proxy accepts must be the same through
// ReverseProxy. A response that it rejects or aborts may be valid for ReverseProxy.
func (p *pair) compareResponse(t testing.TB, method, response string) {
	t.Helper()
	request := method + " / HTTP/1.1\r\nHost: h\r\n\r\n"
	a, _ := p.exchange(t, p.ours.Listener, request, response)
	err := p.ours.wait(t)
	if (err == nil) != (a.status != 0 && a.complete && a.header.Get("X-Error") == "") {
		t.Errorf("%q: the error is %v, but the client got %+v", response, err, a)
	}
	if err != nil {
		return
	}
	b, _ := p.exchange(t, p.theirs.Listener, request, response)
	if b.status == http.StatusBadGateway || repaired.MatchString(response) {
		return
	}
	if b.header["Content-Length"] == nil && a.header.Get("Content-Length") == fmt.Sprint(len(a.body)) {
		a.header.Del("Content-Length")
	}
	// ReverseProxy also announces invalid names.
	a.header.Del("Trailer")
	b.header.Del("Trailer")
	for _, name := range []string{"X-Watchdog-Reject", "X-Openfaas-Internal"} {
		b.header.Del(name)
		b.trailer.Del(name)
	}
	if a.status != b.status || a.body != b.body || a.complete != b.complete ||
		fmt.Sprint(a.header) != fmt.Sprint(b.header) || !sameTrailer(a.trailer, b.trailer) {
		t.Errorf("%s %q: the client received\n%+v\nthrough ReverseProxy\n%+v", method, response, a, b)
	}
}

// sameTrailer ignores trailers that were announced but not sent.
func sameTrailer(a, b http.Header) bool {
	for _, h := range []http.Header{a, b} {
		for k, v := range h {
			if len(v) == 0 {
				delete(h, k)
			}
		}
	}
	return fmt.Sprint(a) == fmt.Sprint(b)
}

var requests = []string{
	"GET / HTTP/1.1\r\nHost: h\r\n\r\n",
	"GET /a?b=c&d=%2F HTTP/1.1\r\nHost: example.org:81\r\nAccept-Encoding: gzip\r\nUser-Agent: x\r\n\r\n",
	"HEAD / HTTP/1.1\r\nHost: h\r\n\r\n",
	"OPTIONS / HTTP/1.1\r\nHost: h\r\n\r\n",
	"BREW / HTTP/1.1\r\nHost: h\r\n\r\n",
	"GET / HTTP/1.0\r\n\r\n",
	"0 A:0 HTTP/1.0\r\nX:\r\n\r\n",
	"GET * HTTP/1.0\r\nContent-Length: 0\r\n\r\n",
	"GET / HTTP/1.1\r\n\r\n",
	"GET http://other/x HTTP/1.1\r\nHost: h\r\n\r\n",
	"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\nhello",
	"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n",
	"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 005\r\n\r\nhello",
	"POST / HTTP/1.1\r\nHost: h\r\n\r\n",
	"PUT / HTTP/1.1\r\nHost: h\r\n\r\n",
	"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
	"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nTrailer: X-Sum\r\n\r\n5\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n",
	"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nContent-Length: 5\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
	"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\nContent-Length: 5\r\n\r\nhello",
	"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\nContent-Length: 6\r\n\r\nhello!",
	"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: xchunked\r\n\r\n0\r\n\r\n",
	"GET / HTTP/1.1\r\nHost: h\r\nConnection: X-Hop, close\r\nX-Hop: a\r\nKeep-Alive: 5\r\nTE: trailers, deflate\r\nProxy-Authorization: x\r\nProxy-Connection: y\r\nUpgrade: z\r\nProxy: p\r\n\r\n",
	"GET / HTTP/1.1\r\nHost: h\r\nX-Forwarded-For: 1.2.3.4\r\nForwarded: for=1.2.3.4\r\nVia: 1.1 x\r\n\r\n",
	"GET / HTTP/1.1\r\nHost: h\r\nX: a\r\nx: b\r\nX: \r\nCookie: c=d\r\nCookie: e=f\r\n\r\n",
	"GET / HTTP/1.1\r\nHost: h\r\nX : a\r\n\r\n",
	"GET / HTTP/1.1\r\nHost: h\r\nHost: i\r\n\r\n",
	"GET / HTTP/1.1\r\nHost: h\r\nX: a\x00b\r\n\r\n",
	"GET /\x01 HTTP/1.1\r\nHost: h\r\n\r\n",
	"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
	"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nX y: z\r\n\r\n",
	"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nTrailer: \"\r\n\r\n0\r\n\r\n",
	"\x16\x03\x01\r\n\r\n",
}

var responses = []string{
	"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok",
	"HTTP/1.1 200 OK\r\nContent-Length: 002\r\n\r\nok",
	"HTTP/1.1 200 OK\r\n\r\nok",
	"HTTP/1.0 200 OK\r\nX: y\r\n\r\nok",
	"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
	"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: X-Sum\r\n\r\n2\r\nok\r\n0\r\nX-Sum: 1\r\n\r\n",
	"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nX-Sum: 1\r\nX-Sum: 2\r\n\r\n",
	"HTTP/1.1 204 No Content\r\nX: y\r\n\r\n",
	"HTTP/1.1 304 Not Modified\r\nEtag: x\r\n\r\n",
	"HTTP/1.1 103 Hint\r\nLink: x\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
	"HTTP/1.1 302 Found\r\nLocation: http://elsewhere/\r\nContent-Length: 0\r\n\r\n",
	"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: 3\r\n\r\n\x1f\x8b\x08",
	"HTTP/1.1 200 OK\r\nSet-Cookie: a=b\r\nset-cookie: c=d\r\nConnection: X-Hop\r\nX-Hop: 1\r\nKeep-Alive: 5\r\nServer: s\r\nContent-Length: 0\r\n\r\n",
	"HTTP/1.1 500 Oops\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n",
	"HTTP/1.1 200 OK\r\nX-Watchdog-Reject: x\r\nX-Openfaas-Internal: y\r\nContent-Length: 0\r\n\r\n",
}

//test:slow
func TestAgainstReverseProxy(t *testing.T) {
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		p := newPair(t)
		p.ours.via = via
		for _, r := range requests {
			p.compareRequest(t, r)
		}
		for len(p.ours.errs) > 0 {
			<-p.ours.errs
		}
		for _, response := range responses {
			for _, method := range []string{"GET", "HEAD"} {
				p.compareResponse(t, method, response)
			}
		}
		for _, c := range badResponses {
			p.compareResponse(t, "GET", c.response)
		}
	})
}

// FuzzRequest sends the same bytes through both proxies. The upstream must receive the
// same request from both, or no request that looks complete.
func FuzzRequest(f *testing.F) {
	for _, r := range requests {
		f.Add([]byte(r))
	}
	f.Add([]byte("HEAD / HTTP/1.2\r\nHost: h\r\n\r\n"))
	f.Add([]byte("GET / HTTP/1.0\r\nTransfer-Encoding: gzip\r\n\r\n"))
	f.Add([]byte("GET / HTTP/1.0\r\nExpect:\r\nExpect: x\r\n\r\n"))
	p := newPair(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, _, ok := parseComparable(b); !ok {
			return
		}
		for _, p.ours.via = range []entryPoint{viaServe, viaSendTo} {
			p.compareRequest(t, string(b))
		}
	})
}

// parseComparable parses a request. ok is false if it is incomplete, or if the two
// proxies may treat it differently.
func parseComparable(b []byte) (r *http.Request, body []byte, ok bool) {
	r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(b)))
	if err != nil || r.Method == "CONNECT" || r.Header["Expect"] != nil || r.Header.Get("Upgrade") != "" {
		return nil, nil, false
	}
	if r.ProtoAtLeast(1, 2) { // net/http serves HTTP/1.2 to 1.9, which do not exist; this proxy's server responds with 505
		return nil, nil, false
	}
	// net/http ignores the header in HTTP/1.0. This proxy's server rejects it, as the framing is ambiguous (RFC 9112, 6.1).
	if r.ProtoMinor == 0 && bytes.Contains(bytes.ToLower(b), []byte("transfer-encoding")) {
		return nil, nil, false
	}
	body, err = io.ReadAll(r.Body)
	return r, body, err == nil
}

// FuzzRepeat interrupts a request after some bytes at one upstream and sends it to
// another one, which must receive the complete request of the client.
func FuzzRepeat(f *testing.F) {
	for i, r := range requests {
		f.Add([]byte(r), uint16(7*i), i%2 == 0)
	}
	long := strings.Repeat("x", DefaultMaxBuffered)
	for i, n := range []int{DefaultMaxBuffered - 1, DefaultMaxBuffered, DefaultMaxBuffered} {
		f.Add(fmt.Appendf(nil, "PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s%s", n+i/2, long[:n], "y"[:i/2]), uint16(9000*i), true)
		f.Add(fmt.Appendf(nil, "PUT / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", n, long[:n]), uint16(9000*i), true)
	}
	var limit atomic.Int64
	first := newProxy(f, rawUpstream(f, func(c net.Conn, _ *bufio.Reader) {
		r, err := http.ReadRequest(bufio.NewReader(io.LimitReader(c, limit.Load())))
		if err != nil {
			return
		}
		if r.Header.Get("Expect") != "" {
			io.WriteString(c, "HTTP/1.1 100 Continue\r\n\r\n")
		}
		io.Copy(io.Discard, r.Body)
	}))
	var got atomic.Pointer[received]
	second := newProxy(f, rawUpstream(f, func(c net.Conn, br *bufio.Reader) {
		if r, body, err := acceptRequest(c, br); err == nil {
			got.Store(&received{method: r.Method, body: string(body), length: r.ContentLength})
			io.WriteString(c, okResponse)
		}
	}))
	first.MaxIdle, second.MaxIdle = 1, 1
	var isWatchdog, started atomic.Bool
	g := newGateway(f, func(req *Request) error {
		started.Store(true)
		req.Watchdog = isWatchdog.Load()
		req.OnBuffer = func(int) error { return nil }
		err := req.SendTo(first)
		switch {
		case err == nil:
			return errors.New("the first upstream never responds")
		case errors.As(err, new(*requestbody.Error)):
			return err
		}
		return req.SendTo(second)
	})
	f.Fuzz(func(t *testing.T, b []byte, at uint16, watchdog bool) {
		r, body, ok := parseComparable(b)
		if !ok {
			return
		}
		limit.Store(int64(at))
		isWatchdog.Store(watchdog)
		started.Store(false)
		got.Store(nil)
		second.dropIdle()
		conn := send(t, g.Server, string(b))
		defer conn.Close()
		res, _, err := readResponse(bufio.NewReader(conn), r.Method)
		if !started.Load() {
			return // net/http's server has rejected the request
		}
		end, got := g.wait(t), got.Load()
		if err != nil {
			t.Fatalf("%q, interrupted at %d: %v, %v", b, at, err, end)
		}
		if end != nil && len(body) < DefaultMaxBuffered && !errors.As(end, new(*requestbody.Error)) {
			t.Errorf("%q, interrupted at %d: %v", b, at, end)
		}
		if end == nil && (got == nil || res.StatusCode != 200 || got.method != r.Method || got.body != string(body) || got.length > 0 && got.length != r.ContentLength) {
			t.Errorf("%q, interrupted at %d: the second upstream got %v", b, at, got)
		}
	})
}

// FuzzResponse sends the same response through both proxies.
func FuzzResponse(f *testing.F) {
	for _, response := range responses {
		f.Add([]byte(response), false)
		f.Add([]byte(response), true)
	}
	for _, c := range badResponses {
		if len(c.response) < 8<<10 {
			f.Add([]byte(c.response), false)
		}
	}
	p := newPair(f)
	f.Fuzz(func(t *testing.T, response []byte, head bool) {
		method := "GET"
		if head {
			method = "HEAD"
		}
		for _, p.ours.via = range []entryPoint{viaServe, viaSendTo} {
			p.compareResponse(t, method, string(response))
		}
	})
}
