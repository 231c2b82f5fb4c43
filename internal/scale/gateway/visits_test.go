package gateway

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

// usedAgo returns the cookie of a browser that last got a time so long ago.
func usedAgo(d time.Duration) string {
	return fmt.Sprint("; weir-f.ns_used=", time.Now().Add(-d).UnixMilli())
}

// homeCookie returns the cookie for the pod a. The next new visitor gets b.
func homeCookie(s *serverFixture) string {
	cookie, _, _ := strings.Cut(s.mustSend("GET", "/f/", nil, pageLoad...).header.Get("Set-Cookie"), ";")
	return cookie
}

func TestVisitorIsNewOnlyAfterTheSession(t *testing.T) {
	old := usedAgo(3 * time.Hour)
	for name, c := range map[string]struct {
		cookies string
		request []string
		want    string
	}{
		"ended":                  {old, pageLoad, "b"},
		"service worker":         {old, []string{"Accept", "text/html", "Sec-Fetch-Dest", "empty", "Sec-Fetch-Mode", "navigate"}, "b"},
		"stream to another pod":  {old + "; weir-f.ns_stream=0123456789ab", pageLoad, "b"},
		"used without a renewal": {usedAgo(90 * time.Minute), pageLoad, "a"},
		"cookie of the app":      {old + "; connect.sid=1", pageLoad, "a"},
		"no time":                {"", pageLoad, "a"},
		"invalid time":           {"; weir-f.ns_used=x", pageLoad, "a"},
	} {
		s := startSessionPods(t)
		r := s.mustSend("GET", "/f/", nil, append(c.request, "Cookie", homeCookie(s)+c.cookies)...)
		if r.body != c.want || !strings.Contains(fmt.Sprint(r.header["Set-Cookie"]), "_used=") {
			t.Errorf("%s: got %+v, want %s and a new time", name, r, c.want)
		}
	}
}

func TestVisitorWithAStreamStays(t *testing.T) {
	s := startSessionPods(t)
	cookies := homeCookie(s)
	stream, _, _ := strings.Cut(s.mustSend("GET", "/f/?Transfer-Encoding=chunked&Content-Type=text/plain", nil, "Cookie", cookies).header.Get("Set-Cookie"), ";")
	if r := s.mustSend("GET", "/f/", nil, append(pageLoad, "Cookie", cookies+"; "+stream+usedAgo(100*time.Hour))...); r.body != "a" {
		t.Errorf("the visitor has moved: %+v", r)
	}
	if !new(sessionCarrier).isStream(http.StatusSwitchingProtocols, nil) {
		t.Error("a WebSocket is no stream")
	}
}

func TestVisitorStaysDuringAnUpdate(t *testing.T) {
	r := &http.Request{Header: http.Header{"Cookie": {usedAgo(100 * time.Hour)}}}
	c := sessionCarrier{r: r, cookie: "weir-f.ns", idle: time.Hour}
	for ago, want := range map[time.Duration]bool{0: false, 50 * time.Minute: false, 70 * time.Minute: true} {
		if got := c.hasEnded("tag", func() time.Time { return time.Now().Add(-ago) }); got != want {
			t.Errorf("%s after an update, the session has ended: %t", ago, got)
		}
	}
}

func TestVisitorWhoPollsAFileRenews(t *testing.T) {
	s := startSessionPods(t)
	homeCookie(s)
	cookies, _, _ := strings.Cut(s.mustSend("GET", "/f/", nil, pageLoad...).header.Get("Set-Cookie"), ";")
	for ago, renews := range map[time.Duration]bool{time.Minute: false, 3 * time.Hour: true} {
		r := s.mustSend("GET", "/f/?Cache-Control=max-age=60", nil, "Cookie", cookies+usedAgo(ago))
		if r.body != "b" || (r.header["Set-Cookie"] != nil) != renews || strings.Contains(r.header.Get("Cache-Control"), "private") != renews {
			t.Errorf("%q: got %+v, want b and a renewal: %t", ago, r, renews)
		}
	}
}
