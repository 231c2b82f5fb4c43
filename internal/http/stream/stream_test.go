package stream

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestKindOf(t *testing.T) {
	const events, grpc = "Text/Event-Stream; charset=utf-8", "application/grpc"
	for _, c := range []struct {
		method, path, mcp string
		version, status   int
		contentType       string
		want              Kind
	}{
		{"GET", "/", "", 1, 200, events, EndlessOnHTTP1},
		{"GET", "/", "", 2, 200, events, Endless},
		{"POST", "/", "subscriptions/listen", 1, 200, events, EndlessOnHTTP1},
		{"POST", "/", "tools/call", 1, 200, events, Ordinary},
		{"POST", "/", "subscriptions/listen", 1, 200, "application/json", Ordinary},
		{"GET", "/", "", 1, 200, "video/mp4", Ordinary},
		{"GET", "/", "", 1, 101, "", Endless},
		{"POST", "/grpc.health.v1.Health/Watch", "", 2, 200, grpc, Endless},
		{"POST", "/shop.Orders/Follow", "", 2, 200, grpc, GRPC},
	} {
		r := httptest.NewRequest(c.method, c.path, nil)
		r.ProtoMajor = c.version
		r.Header.Set("Mcp-Method", c.mcp)
		r.Header.Set("Content-Type", c.contentType)
		if got := KindOf(r, c.status, http.Header{"Content-Type": {c.contentType}}); got != c.want {
			t.Errorf("%+v: kind %d", c, got)
		}
	}
}

func TestCounterCountsEachRequestOnce(t *testing.T) {
	var c Counter
	var poll, tab Kind
	c.Set(&poll, GET)
	c.Set(&tab, GET)
	c.Set(&tab, Endless)
	if c.AtLeast(GET) != 2 || c.AtLeast(Endless) != 1 || c.AtLeast(EndlessOnHTTP1) != 0 {
		t.Errorf("%d GETs, of which %d are endless", c.AtLeast(GET), c.AtLeast(Endless))
	}
	c.Set(&tab, Ordinary)
	if c.AtLeast(GET) != 1 || c.AtLeast(GRPC) != 0 {
		t.Errorf("%d GETs and %d streams remain", c.AtLeast(GET), c.AtLeast(GRPC))
	}
}
