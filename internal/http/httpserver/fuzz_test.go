package httpserver

import (
	"bufio"
	"bytes"
	"errors"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/http/httpguts"

	"github.com/weir-run/weir/internal/http/http1"
)

// parseLikeNetHTTP parses a request with the rules of net/http's server.
func parseLikeNetHTTP(b []byte) (*http.Request, error) {
	r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(b)))
	if err != nil {
		return nil, err
	}
	if r.ProtoMajor != 1 {
		return nil, errors.New("version")
	}
	for name, values := range r.Header {
		if !httpguts.ValidHeaderFieldName(name) || slices.ContainsFunc(values, func(v string) bool { return !httpguts.ValidHeaderFieldValue(v) }) {
			return nil, errors.New("field")
		}
	}
	if r.ProtoAtLeast(1, 1) && r.Host == "" && !bytes.Contains(bytes.ToLower(b), []byte("\nhost:")) || !httpguts.ValidHostHeader(r.Host) {
		return nil, errors.New("host")
	}
	return r, nil
}

// stricter explains why a request that net/http accepts is rejected, or returns "".
func stricter(r *http.Request, head string, err error) string {
	lower := strings.ToLower(head)
	var e *statusError
	if !errors.As(err, &e) {
		return ""
	}
	switch {
	case e == errAmbiguousLength, r.ProtoMinor == 0 && strings.Contains(lower, "transfer-encoding"):
		return "RFC 9112, section 6.1: the framing is ambiguous"
	case e == errUnsupportedVersion && r.ProtoMinor > 1:
		return "HTTP/1.1 and HTTP/1.0 are the only versions"
	case e == errUnsupportedExpect && strings.Join(r.Header["Expect"], "") != "":
		return "net/http rejects it later"
	case e == errUnsupportedTransferEncoding && strings.Count(lower, "transfer-encoding") > 1:
		return "repeated Transfer-Encoding"
	case strings.Contains(e.text, "Host") && strings.Count(lower, "\nhost:") != 1:
		return "exactly one Host; http.ReadRequest does not count them, but net/http's server does"
	case strings.Contains(e.text, "Host"):
		return "fewer bytes are allowed in Host"
	case strings.Contains(lower, "\n ") || strings.Contains(lower, "\n\t"):
		return "RFC 9112, section 5.2: folded lines"
	case e.text == "invalid Content-Length" && len(r.Header.Get("Content-Length")) > 18:
		return "a length has at most 18 digits"
	case e == errHeaderTooLarge:
		return "number of lines"
	}
	return ""
}

// FuzzParse compares the parser with net/http's. This one accepts only requests that net/http
// interprets in the same way, and has a reason for every other one that it rejects.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		"GET / HTTP/1.1\r\nHost: h\r\n\r\n",
		"POST /a%20b?c=%41 HTTP/1.1\r\nHost: h:80\r\nContent-Length: 5\r\nContent-Length: 5\r\n\r\nhello",
		"POST / HTTP/1.1\nHost: h\nTransfer-Encoding: chunked\nTrailer: A\nX: 1\nx:2 \n\n0\r\n\r\n",
		"GET http://a.b/c HTTP/1.1\r\nHost: h\r\nConnection: close, x\r\nExpect: 100-continue\r\n\r\n",
		"GET / HTTP/1.0\r\nContent-Length: 0\r\nContent-Length: 00\r\n\r\n",
		"GET / HTTP/1.0\r\nContent-Length: 0000000000000000000\r\n\r\n",
		"CONNECT h:443 HTTP/1.1\r\nHost: h:443\r\n\r\n",
		"OPTIONS * HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
		"GET //a/../b;c HTTP/1.1\r\nHost: [::1]\r\nA\t: b\r\n c\r\n\r\n",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		n, complete := http1.HeadEnd(b, 0)
		if !complete || b[0] == '\r' || b[0] == '\n' {
			return
		}
		var h requestHead
		err := h.parse(string(b[:n]))
		want, otherErr := parseLikeNetHTTP(b)
		switch {
		case err != nil && otherErr == nil:
			if stricter(want, string(b[:n]), err) == "" {
				t.Errorf("%q is rejected: %v", b[:n], err)
			}
			return
		case err != nil || h.http2:
			return
		case otherErr != nil:
			t.Errorf("%q is accepted, but not by net/http: %v", b[:n], otherErr)
			return
		}
		got := h.request("")
		if got.Method != want.Method || got.RequestURI != want.RequestURI || got.Host != want.Host || got.ContentLength != want.ContentLength ||
			*got.URL != *want.URL && got.URL.String() != want.URL.String() || got.Close != want.Close {
			t.Errorf("%q: got %+v\nwant %+v", b[:n], got, want)
		}
		for _, name := range []string{"Trailer", "Content-Length", "Connection", "Pragma", "Cache-Control"} { // net/http changes these
			delete(got.Header, name)
			delete(want.Header, name)
		}
		if len(got.Header)+len(want.Header) > 0 && !reflect.DeepEqual(got.Header, want.Header) {
			t.Errorf("%q: header %v, want %v", b[:n], got.Header, want.Header)
		}
	})
}
