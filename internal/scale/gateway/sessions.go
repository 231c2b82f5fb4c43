package gateway

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/scale/dispatch"
)

const (
	// Most clients of MCP keep no cookies, but repeat this header. So they get the tag and tagSeparator before the server's value.
	headerMCPSession, tagSeparator = "Mcp-Session-Id", "~"
	// sessionCookieSeconds is a year: the cookie must last as long as the app's own, also if the browser is closed.
	sessionCookieSeconds = 365 * 24 * 60 * 60
)

// sharedCacheHeaders take precedence over Cache-Control in CDNs and nginx. So may each name that ends in -Cache-Control,
// because any CDN can define its own (RFC 9213).
var sharedCacheHeaders = []string{"Edge-Control", "Surrogate-Control", "X-Accel-Expires"}

// sessionCarrier reads the tag of a pod from a request, and writes it into the response; see dispatch.Session.
type sessionCarrier struct {
	r *http.Request
	// cookie is named after the function, because those below /function/ share their cookies.
	cookie string
	// clientID is the request's MCP session ID, and serverID the same without a tag.
	clientID, serverID string
	// idle is the value of weir/sessions.
	idle time.Duration
	// hasLength is true if the response has a Content-Length, which write does not get.
	hasLength bool
}

// read returns the session of a request to the function with this name. sameVersionSince is that of Config.
func (c *sessionCarrier) read(r *http.Request, function string, idle time.Duration, sameVersionSince func() time.Time) dispatch.Session {
	id := r.Header.Get(headerMCPSession)
	*c = sessionCarrier{r: r, cookie: "weir-" + function, clientID: id, serverID: id, idle: idle}
	s := dispatch.Session{Enabled: true, Opens: id == "" && (isPageLoad(r) || isMCPHandshake(r))}
	if tag, rest, ok := strings.Cut(id, tagSeparator); ok && len(tag) == dispatch.TagLength {
		s.Tag, c.serverID = tag, rest
	} else if tag := c.cookieValue(""); !isPageLoad(r) || !c.hasEnded(tag, sameVersionSince) {
		s.Tag = tag
	}
	return s
}

// isPageLoad reports whether a browser loads a page that may set cookies. A frame may not, and scripts also accept HTML.
func isPageLoad(r *http.Request) bool {
	if dest := r.Header.Get("Sec-Fetch-Dest"); dest != "" {
		// A service worker hides the destination. Only a cookie then shows that this is no frame whose cookies are blocked.
		return (dest == "document" || dest == "empty" && r.Header["Cookie"] != nil && r.Header["Sec-Fetch-Storage-Access"] == nil) && isNavigation(r)
	}
	// Over plain HTTP, a frame looks like a link that was followed.
	return r.Header["Upgrade-Insecure-Requests"] != nil && r.Header["Referer"] == nil && isNavigation(r)
}

// isMCPHandshake reports whether a request without a session ID may get one from MCP's streamable transport. The older
// transport has its ID in the query.
func isMCPHandshake(r *http.Request) bool {
	if method := r.Header.Get(light.HeaderMCPMethod); method != "" && method != "initialize" {
		return false // since revision 2026-07-28, there are no IDs
	}
	accept := strings.Join(r.Header["Accept"], ",")
	return r.Method == http.MethodPost && strings.Contains(accept, "text/event-stream") && strings.Contains(accept, "application/json") &&
		!strings.Contains(strings.ToLower(r.URL.RawQuery), "session")
}

// write tells the client which pod has responded, unless the client knows.
func (c *sessionCarrier) write(w *dispatch.Waiter, status int, h http.Header) {
	hasCookie := c.cookieValue("") == w.PodTag()
	switch id := h.Get(headerMCPSession); {
	case id != "" && id == c.serverID: // some clients check that it does not change
		h.Set(headerMCPSession, c.clientID)
	case id != "":
		h.Set(headerMCPSession, w.PodTag()+tagSeparator+id)
	case c.clientID != "":
	case status >= http.StatusInternalServerError && w.InEjectedPod():
		if isNavigation(c.r) { // a reload leads away from a pod that only fails
			c.setCookie(h, "", "", -1)
			return
		}
	case w.Session.Tag == w.PodTag():
	case !w.Session.Opens && !isNavigation(c.r) && h["Set-Cookie"] == nil && isCacheable(h):
		// A CDN may keep this file. The client's next request reaches the same pod without a cookie.
	case !w.Session.Opens && w.Session.Tag == "" && h["Set-Cookie"] == nil && !c.isHTTPS() && c.isCrossOrigin():
		// The browser may have withheld a good cookie, which must not be replaced unless the app replaces its own.
	default:
		c.setCookie(h, "", w.PodTag(), sessionCookieSeconds)
		hasCookie = true
	}
	if hasCookie {
		c.recordUse(w.PodTag(), status, h)
	}
}

func (c *sessionCarrier) isHTTPS() bool {
	return c.r.TLS != nil || strings.HasPrefix(c.r.Header.Get("X-Forwarded-Proto"), "https")
}

func (c *sessionCarrier) isCrossOrigin() bool {
	origin := c.r.Header.Get(headerOrigin)
	return origin != "" && !strings.HasSuffix(origin, "//"+c.r.Host)
}

func (c *sessionCarrier) setCookie(h http.Header, suffix, value string, seconds int) {
	cookie := http.Cookie{Name: c.cookie + suffix, Value: value, Path: "/", MaxAge: seconds, HttpOnly: true}
	if c.isHTTPS() {
		cookie.Secure, cookie.SameSite = true, http.SameSiteNoneMode // a login may return with a POST from another site
	}
	h.Add("Set-Cookie", cookie.String())
	makePrivate(h)
}

// makePrivate keeps shared caches from storing a response. A browser still may.
func makePrivate(h http.Header) {
	directives := slices.DeleteFunc(cacheDirectives(h), isForSharedCaches)
	if !slices.Contains(directives, "private") {
		directives = append(directives, "private")
	}
	h.Set("Cache-Control", strings.Join(directives, ", "))
	for name := range h {
		if strings.HasSuffix(name, "-Cache-Control") || slices.Contains(sharedCacheHeaders, name) {
			delete(h, name)
		}
	}
}

// cacheDirectives returns the parts of Cache-Control.
func cacheDirectives(h http.Header) (directives []string) {
	for part := range strings.SplitSeq(strings.Join(h["Cache-Control"], ","), ",") {
		part = strings.TrimSpace(part)
		if part != "" {
			directives = append(directives, part)
		}
	}
	return directives
}

// isCacheable reports whether a response asks shared caches to keep it.
func isCacheable(h http.Header) bool {
	directives := cacheDirectives(h)
	return !slices.Contains(directives, "private") && slices.ContainsFunc(directives, func(d string) bool {
		return isForSharedCaches(d) || strings.HasPrefix(d, "max-age=") && d != "max-age=0"
	})
}

func isForSharedCaches(directive string) bool {
	name, _, _ := strings.Cut(strings.ToLower(directive), "=")
	return name == "public" || name == "s-maxage"
}
