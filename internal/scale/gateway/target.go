package gateway

import (
	"fmt"
	"net/http"
	"strings"
)

// RequestTarget returns the path and query of a request as the client sent them. For CONNECT, and for a
// target without a path, it writes an error and returns false.
func RequestTarget(w http.ResponseWriter, r *http.Request) (target string, ok bool) {
	target, ok = rawTarget(r)
	if !ok {
		WriteText(w, http.StatusBadRequest, explainInvalidTarget(r))
	}
	return target, ok
}

func rawTarget(r *http.Request) (target string, ok bool) {
	if r.Method == http.MethodConnect {
		return "", false
	}
	target = r.RequestURI
	if target == "" {
		target = r.URL.RequestURI()
	}
	if strings.HasPrefix(target, "/") {
		return target, true
	}
	// Clients send scheme://host/path to a proxy.
	_, after, ok := strings.Cut(target, "://")
	if !ok {
		return "", false
	}
	end := strings.IndexAny(after, "/?")
	if end < 0 {
		return "/", true
	}
	return withLeadingSlash(after[end:]), true
}

// explainInvalidTarget explains why rawTarget failed.
func explainInvalidTarget(r *http.Request) string {
	sent := fmt.Sprintf("%.16s %.128q: ", r.Method, r.RequestURI)
	if r.Method == http.MethodConnect {
		return sent + "weir is not a proxy; send the request itself to /function/NAME, and remove weir from the client's proxy settings"
	}
	return sent + "expected a path that begins with /; functions are at /function/NAME"
}

// withLeadingSlash returns a path and query whose path is not empty.
func withLeadingSlash(rest string) string {
	if strings.HasPrefix(rest, "/") {
		return rest
	}
	return "/" + rest
}
