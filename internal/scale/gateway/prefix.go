package gateway

import (
	"cmp"
	"net/http"
	"net/url"
	"strings"

	"github.com/weir-run/weir/internal/http/httpserver"
)

// PathPrefix is the part of a request's path that names the function. It is zero if the Host names the function.
//
// Most web apps ignore X-Forwarded-Prefix, so weir keeps their clients below the prefix itself. It does not
// behind a proxy, where the client may see other paths than weir.
type PathPrefix struct {
	// Path is /function/NAME.
	Path string
	// HasRoute reports whether weir serves a path and query itself, or by a function. It is required with Path.
	HasRoute func(target string) bool
}

// isBrowserNavigation reports whether a browser navigates to a path below the prefix, without a proxy. Unlike
// isNavigation it includes forms, and an Accept alone is not enough: API clients may send any.
func (p PathPrefix) isBrowserNavigation(r *http.Request) bool {
	if p.Path == "" {
		return false
	}
	if mode := r.Header["Sec-Fetch-Mode"]; len(mode) > 0 {
		return mode[0] == "navigate" && !FromProxy(r)
	}
	return r.Header["Upgrade-Insecure-Requests"] != nil && acceptsHTML(r.Header["Accept"]) && !FromProxy(r)
}

// needsTrailingSlash reports whether a browser asks for the page /function/NAME, whose relative links would
// lead to /function/. path is as for Serve.
func (p PathPrefix) needsTrailingSlash(r *http.Request, path string) bool {
	return !strings.HasPrefix(path, "/") && r.Method == http.MethodGet && p.isBrowserNavigation(r)
}

// isDirect reports whether a request has no sign of a proxy. nginx adds no header by default, but speaks HTTP/1.0.
func isDirect(r *http.Request) bool {
	return !hasProxyHeader(r) && r.Header["X-Forwarded-Proto"] == nil && r.ProtoAtLeast(1, 1)
}

// namesOtherPort reports whether a request has the Host of another port, as from a proxy that adds no header.
func namesOtherPort(w http.ResponseWriter, r *http.Request) bool {
	own := httpserver.LocalPort(w)
	return own != "" && own != cmp.Or((&url.URL{Host: r.Host}).Port(), "80")
}

// fixRedirect adds the prefix to a function's redirect that would lead its client to weir's 404.
func (p PathPrefix) fixRedirect(w http.ResponseWriter, r *http.Request, status int, h http.Header) {
	if status/100 != 3 || p.Path == "" || !isDirect(r) {
		return
	}
	if namesOtherPort(w, r) && !p.isBrowserNavigation(r) { // a browser may come through a tunnel or a port mapping
		return
	}
	location := withoutOrigin(h.Get("Location"), r.Host)
	if r.URL.Path == p.Path && isRelativePath(location) { // without a slash after the name, it would replace the name
		h.Set("Location", p.Path+"/"+location)
		return
	}
	target, _, _ := strings.Cut(location, "#")
	otherHost := strings.HasPrefix(target, "//") || strings.HasPrefix(target, `/\`) // browsers read \ as /
	if strings.HasPrefix(target, "/") && !otherHost && !p.HasRoute(target) {
		h.Set("Location", p.Path+location)
	}
}

// isRelativePath reports whether a URL begins with a name in the present directory, like login or ./login.
func isRelativePath(location string) bool {
	u, err := url.Parse(location)
	return err == nil && u.Scheme == "" && u.Path != "" && !strings.ContainsAny(u.Path[:1], `/\`) && !strings.HasPrefix(u.Path, "..")
}

// withoutOrigin returns a URL of http://host from its path on, which may be implied, and any other unchanged.
func withoutOrigin(location, host string) string {
	rest, ok := strings.CutPrefix(strings.TrimPrefix(location, "http:"), "//"+host)
	if !ok || rest != "" && !strings.ContainsAny(rest[:1], "/?#") {
		return location
	}
	return withLeadingSlash(rest)
}

// WriteRedirect sends a browser to another path, with the same method and body. It must not be
// cached, because other clients get another response.
func WriteRedirect(w http.ResponseWriter, target string) {
	w.Header().Set("Location", target)
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(http.StatusTemporaryRedirect)
}
