package gateway

import (
	"testing"

	"github.com/weir-run/weir/test/support/fleettest"
)

func TestResponseThatNeededAKeyIsPrivate(t *testing.T) {
	s := startSessionPods(t)
	const file = "/f/?Cache-Control=public,s-maxage=9,max-age=5&X-Accel-Expires=9"
	for _, c := range []struct {
		needsKey               bool
		path, control, expires string
	}{{true, file, "max-age=5, private", ""}, {true, "/f/", "private", ""}, {false, file, "public,s-maxage=9,max-age=5", "9"}} {
		fn := *s.fleet.Get(fleettest.RefOf("f")).Function()
		fn.Spec.Sessions, fn.Spec.Access.NeedsKey = 0, c.needsKey
		s.fleet.Put(&fn)
		if h := s.mustSend("GET", c.path, nil).header; h.Get("Cache-Control") != c.control || h.Get("X-Accel-Expires") != c.expires {
			t.Errorf("got %v, want %+v", h, c)
		}
	}
}

func TestNoCDNHeaderSurvivesAKey(t *testing.T) {
	s := startSessionPods(t)
	fn := *s.fleet.Get(fleettest.RefOf("f")).Function()
	fn.Spec.Sessions, fn.Spec.Access.NeedsKey = 0, true
	s.fleet.Put(&fn)
	for name, want := range map[string]string{
		"CDN-Cache-Control": "", "Akamai-Cache-Control": "", "Vercel-CDN-Cache-Control": "", "x-litespeed-cache-control": "",
		"Edge-Control": "", "Surrogate-Control": "", "X-DNS-Prefetch-Control": "9",
	} {
		if got := s.mustSend("GET", "/f/?"+name+"=9", nil).header.Get(name); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
