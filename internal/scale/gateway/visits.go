package gateway

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A browser whose session has ended is a new visitor. Two more cookies tell every instance of weir when that is certain. They are
// separate from the tag, so that instances of two versions agree on the tag during a rolling update. They are separate from each
// other, because responses overtake each other.
const (
	// usedSuffix names the cookie with the time of a recent response, in Unix milliseconds.
	usedSuffix = "_used"
	// streamSuffix names the cookie with the tag of a pod to which the browser has opened a stream. The end of a stream
	// cannot set a cookie, and only one instance sees it, so the browser stays with that pod.
	streamSuffix = "_stream"
)

// streamTypes begin the content types of responses that a tab may keep open, if they have no length.
var streamTypes = []string{"text/event-stream", "multipart/x-mixed-replace", "application/x-ndjson", "application/grpc-web", "application/connect+",
	"text/plain", "application/octet-stream", "application/stream+", "application/jsonl", "audio/", "video/"}

func (c *sessionCarrier) cookieValue(suffix string) string {
	if cookie, err := c.r.Cookie(c.cookie + suffix); err == nil {
		return cookie.Value
	}
	return ""
}

func (c *sessionCarrier) unusedFor() (d time.Duration, known bool) {
	used, err := strconv.ParseInt(c.cookieValue(usedSuffix), 10, 64)
	return time.Since(time.UnixMilli(used)), err == nil
}

// hasEnded reports whether the browser's session in the pod with this tag is over. It waits for twice the session's time, because
// the cookie is renewed only after half of it, and clocks differ. An instance of another version may renew nothing.
func (c *sessionCarrier) hasEnded(tag string, sameVersionSince func() time.Time) bool {
	unused, known := c.unusedFor()
	return known && unused/2 > c.idle && c.cookieValue(streamSuffix) != tag && !c.hasAppCookie() &&
		(sameVersionSince == nil || time.Since(sameVersionSince()) > c.idle)
}

// hasAppCookie reports whether the browser has a cookie that is not weir's. It may name a session that the server keeps for
// longer than weir/sessions, as express-session does by default. Request.Cookies would skip values that servers accept.
func (c *sessionCarrier) hasAppCookie() bool {
	return slices.ContainsFunc(strings.Split(strings.Join(c.r.Header["Cookie"], ";"), ";"), func(cookie string) bool {
		cookie = strings.TrimSpace(cookie)
		return cookie != "" && !strings.HasPrefix(cookie, "weir-")
	})
}

// recordUse updates the cookies for hasEnded. A client that has never loaded a page gets no time.
func (c *sessionCarrier) recordUse(tag string, status int, h http.Header) {
	if c.isStream(status, h) && c.cookieValue(streamSuffix) != tag {
		c.setCookie(h, streamSuffix, tag, sessionCookieSeconds)
	}
	unused, known := c.unusedFor()
	if known && unused < c.idle/2 {
		return
	}
	if isNavigation(c.r) || known { // also with a file, which a tab may poll
		c.setCookie(h, usedSuffix, strconv.FormatInt(time.Now().UnixMilli(), 10), sessionCookieSeconds)
	}
}

func (c *sessionCarrier) isStream(status int, h http.Header) bool {
	contentType := strings.ToLower(h.Get("Content-Type"))
	return status == http.StatusSwitchingProtocols ||
		!c.hasLength && slices.ContainsFunc(streamTypes, func(t string) bool { return strings.HasPrefix(contentType, t) })
}
