package grpccall

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"
)

func TestIs(t *testing.T) {
	for contentType, want := range map[string]bool{
		"application/grpc": true, "application/grpc+proto": true, "application/grpc;a=b": true,
		"application/grpc-web": false, "application/json": false, "": false,
	} {
		r := &http.Request{ProtoMajor: 2, Header: http.Header{"Content-Type": {contentType}}}
		if IsGRPC(r) != want {
			t.Errorf("%q: want %v", contentType, want)
		}
		if r.ProtoMajor = 1; IsGRPC(r) {
			t.Errorf("%q with HTTP/1.1 is a call", contentType)
		}
	}
}

func FuzzTimeout(f *testing.F) {
	for _, seed := range []string{"1S", "0n", "99999999m", "99999999H", "100000000n", "-1S", "S", "1", ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		timeout, ok := parseTimeout(s)
		if !ok {
			return
		}
		again, ok := parseTimeout(FormatTimeout(timeout))
		if timeout < 0 || !ok || again < timeout || again > timeout+timeout/1000+time.Nanosecond {
			t.Errorf("%q is %s, and %s when it is sent on", s, timeout, again)
		}
	})
}

func TestMessageIsEncoded(t *testing.T) {
	const message = "100% of\r\nä"
	encoded := encodeMessage(message + "\n")
	if decoded, err := url.PathUnescape(encoded); err != nil || decoded != message || strings.ContainsAny(encoded, "\r\nä") {
		t.Errorf("%q, %v", encoded, err)
	}
}

func TestPushbackLeavesTimeForRetry(t *testing.T) {
	for _, c := range []struct{ retryAfter, timeout, want string }{
		{"1", "", "1000"}, {"60", "", "5000"}, {"60", "1H", "5000"}, {"", "1H", ""},
		{"1", "500m", ""}, {"1", "1100m", ""}, {"3", "5S", ""}, {"60", "9S", ""}, {"1", "1n", ""},
	} {
		w := httptest.NewRecorder()
		w.Header().Set("Retry-After", c.retryAfter)
		WriteTrailersOnly(w, WithDeadline(&http.Request{Header: http.Header{HeaderTimeout: {c.timeout}}}, time.Now()), http.StatusTooManyRequests, "full")
		if got := w.Header().Get(headerPushback); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
