package fwatchdog_test

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// badRequests are invalid, ambiguous or incomplete. Each is rejected with one of
// the codes, or its connection is closed without a response.
var badRequests = map[string]struct{ raw, codes string }{
	"not HTTP":                     {"hello there\r\n\r\n", "400"},
	"no version":                   {"GET /x\r\n\r\n", "400"},
	"unknown version":              {"GET /x HTTP/7.3\r\nHost: x\r\n\r\n", "400|505"},
	"NUL in the path":              {"GET /x\x00y HTTP/1.1\r\nHost: x\r\n\r\n", "400"},
	"space in the path":            {"GET /x y HTTP/1.1\r\nHost: x\r\n\r\n", "400"},
	"no Host":                      {"GET /x HTTP/1.1\r\n\r\n", "400"},
	"two Hosts":                    {"GET /x HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n", "400"},
	"invalid method":               {"G ET /x HTTP/1.1\r\nHost: x\r\n\r\n", "400"},
	"invalid header name":          {"GET /x HTTP/1.1\r\nHost: x\r\nBad Name: y\r\n\r\n", "400"},
	"space before colon":           {"GET /x HTTP/1.1\r\nHost: x\r\nContent-Length : 5\r\n\r\nhello", "400"},
	"header without colon":         {"GET /x HTTP/1.1\r\nHost: x\r\nnothing\r\n\r\n", "400"},
	"NUL in a header":              {"GET /x HTTP/1.1\r\nHost: x\r\nA: b\x00c\r\n\r\n", "400"},
	"negative length":              {"POST /x HTTP/1.1\r\nHost: x\r\nContent-Length: -5\r\n\r\nhello", "400"},
	"length with a plus":           {"POST /x HTTP/1.1\r\nHost: x\r\nContent-Length: +5\r\n\r\nhello", "400"},
	"hexadecimal length":           {"POST /x HTTP/1.1\r\nHost: x\r\nContent-Length: 0x5\r\n\r\nhello", "400"},
	"length overflows":             {"POST /x HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999999999999\r\n\r\nhello", "400"},
	"two lengths":                  {"POST /x HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nContent-Length: 6\r\n\r\nhello!", "400"},
	"list of lengths":              {"POST /x HTTP/1.1\r\nHost: x\r\nContent-Length: 5, 6\r\n\r\nhello!", "400"},
	"unknown encoding":             {"POST /x HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: rot13\r\n\r\nhello", "400|501"},
	"chunked not last":             {"POST /x HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked, gzip\r\n\r\nhello", "400|501"},
	"chunked twice":                {"POST /x HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", "400|501"},
	"invalid chunk size":           {"POST /x HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\nhello\r\n0\r\n\r\n", "400"},
	"huge chunk size":              {"POST /x HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nfffffffffffffffff\r\nhello\r\n0\r\n\r\n", "400"},
	"chunk longer than its size":   {"POST /x HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhello\r\n0\r\n\r\n", "400"},
	"header flood":                 {"GET /x HTTP/1.1\r\nHost: x\r\n" + strings.Repeat("X-Flood: "+strings.Repeat("y", 1000)+"\r\n", 2000) + "\r\n", "431"},
	"endless header":               {"GET /x HTTP/1.1\r\nHost: x\r\nX-Long: " + strings.Repeat("z", 3<<20) + "\r\n\r\n", "431"},
	"endless path":                 {"GET /" + strings.Repeat("z", 3<<20) + " HTTP/1.1\r\nHost: x\r\n\r\n", "414|431"},
	"HTTP/2.0 as text":             {"GET /x HTTP/2.0\r\nHost: x\r\n\r\n", "400|505"},
	"upload ends early":            {"POST /x HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nonly this", "400"},
	"long upload ends early":       {"POST /x HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n" + strings.Repeat("z", 500_000), "400"},
	"no last chunk":                {"POST /x HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n", "400"},
	"no line after the last chunk": {"POST /x HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n", "400"},
}

// No handler takes a bad request for a complete one.
//
//test:slow
func TestBadRequestsAreRejected(t *testing.T) {
	for name, begin := range map[string]func(t testing.TB) *fwatchdog{
		"http":          func(t testing.TB) *fwatchdog { return startHTTP(t) },
		"http buffered": func(t testing.TB) *fwatchdog { return startHTTP(t, "buffer_http=true") },
		"serializing":   func(t testing.TB) *fwatchdog { return startFork(t, "serializing", "cat") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := begin(t)
			sent := map[string]*conn{}
			for name, bad := range badRequests {
				id := "X-Id: " + strings.ReplaceAll(name, " ", "-")
				sent[name] = w.sendAndHalfClose(strings.Replace(bad.raw, "Host: x\r\n", "Host: x\r\n"+id+"\r\n", 1))
			}
			for name, bad := range badRequests {
				got := sent[name].rest()
				if got != "" && !regexp.MustCompile(`^HTTP/1\.[01] (`+bad.codes+`) `).MatchString(got) {
					t.Errorf("%s: response %.200q, want %s or none", name, got, bad.codes)
				}
			}
			wantStatus(t, w.do("GET", "/status", ""), 200)
			for _, r := range w.requests() {
				if r.ID != "" && r.BodyErr == "" {
					t.Errorf("the handler received a complete request: %+v", r)
				}
			}
		})
	}
}

// sendAndHalfClose sends a request and closes the client's side of the connection.
func (w *fwatchdog) sendAndHalfClose(raw string) *conn {
	w.t.Helper()
	c := w.send("")
	go func() {
		_, _ = io.WriteString(c, raw)
		_ = c.CloseWrite()
	}()
	return c
}

// The handler never receives a part of a body as a request of its own, however
// the request is framed.
func TestRequestSmuggling(t *testing.T) {
	t.Parallel()
	w := startHTTP(t)
	smuggled := rawHead("GET", "/smuggled", "smuggled")
	const post = "POST /echo HTTP/1.1\r\nHost: x\r\nConnection: close\r\n"
	for _, raw := range []string{
		post + "Content-Length: 4\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n" + smuggled,
		post + "Transfer-Encoding: chunked\r\nContent-Length: " + fmt.Sprint(5+len(smuggled)) + "\r\n\r\n0\r\n\r\n" + smuggled,
		post + "transfer-encoding: CHUNKED\r\ncontent-length: 3\r\n\r\n0\r\n\r\n" + smuggled,
		post + "Transfer-Encoding:\tchunked\r\nContent-Length: 3\r\n\r\n0\r\n\r\n" + smuggled,
		post + "Transfer-Encoding: \x0bchunked\r\nContent-Length: 5\r\n\r\n0\r\n\r\n" + smuggled,
		"POST /echo HTTP/1.1\r\nHost: x\r\nConnection: close, Content-Length\r\nContent-Length: " + fmt.Sprint(len(smuggled)) + "\r\n\r\n" + smuggled,
		post + "Transfer-Encoding: chunked\r\n\r\n0;a=\"\n\"\r\n\r\n" + smuggled,
		post + "Content-Length: 0\r\nX: a\rGET /smuggled HTTP/1.1\r\nX-Id: smuggled\r\n\r\n",
		"GET /status HTTP/1.1\r\nHost: x\r\nConnection: Upgrade, close\r\nUpgrade: websocket\r\n\r\n" + smuggled,
	} {
		w.sendAndHalfClose(raw).rest()
	}
	for range 20 { // bytes that are left on a kept connection would show now
		wantStatus(t, w.do("GET", "/status", ""), 200)
	}
	for _, r := range w.requests() {
		if r.ID == "smuggled" || strings.HasPrefix(r.URI, "/smuggled") {
			t.Errorf("the handler received the smuggled request: %+v", r)
		}
		if r.Length >= 0 && len(r.Encoding) > 0 {
			t.Errorf("the handler received a length and chunks: %+v", r)
		}
	}
}

func TestMaxBody(t *testing.T) {
	for name, begin := range map[string]func(t testing.TB) *fwatchdog{
		"http":        func(t testing.TB) *fwatchdog { return startHTTP(t, "max_body=1000") },
		"serializing": func(t testing.TB) *fwatchdog { return startFork(t, "serializing", "cat", "max_body=1000") },
		"streaming":   func(t testing.TB) *fwatchdog { return startFork(t, "streaming", "slowcat 0s", "max_body=1000") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := begin(t)
			wantStatus(t, w.do("POST", "/echo", numbered(1000)), 200)
			wantStatus(t, w.do("POST", "/echo", numbered(1001)), 413)
			wantStatus(t, w.send(rawChunked("/echo", "1", numbered(1001))).response(), 413)
		})
	}
}

// read_timeout disconnects clients that send too slowly.
func TestSlowClients(t *testing.T) {
	t.Parallel()
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		w := startHTTP(t, "read_timeout="+timeout.String())
		silent, head := w.send(""), w.send("GET /x HTTP/1.1\r\nHost:")
		r, err := w.send(rawHead("POST", "/x", "slow", "Content-Length: 10") + "half").next()
		if err != nil { // the timeout may have expired before the first byte
			t.Logf("read_timeout=%v: %v", timeout, err)
			return false
		}
		if r.StatusCode != 408 || !r.Close {
			t.Errorf("status %d, close %v; want 408 and a closed connection", r.StatusCode, r.Close)
		}
		for _, c := range []*conn{silent, head} {
			if got := c.rest(); got != "" && !regexp.MustCompile(`^HTTP/1\.1 (400|408) `).MatchString(got) {
				t.Errorf("response %q, want 408", got)
			}
		}
		for _, r := range w.requests() {
			if r.ID == "slow" && r.BodyErr == "" {
				t.Errorf("the handler received a complete request: %+v", r)
			}
		}
		return true
	})
}
