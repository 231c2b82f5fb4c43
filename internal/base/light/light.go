// Package light reads the setting light_requests, which lists the requests that need no slot, and recognizes
// subscriptions to events. fwatchdog and the gateway both use it, so that they agree.
//
// Users list the light requests, not the heavy ones, so that an unexpected spelling of a path stays limited. There is
// no default, because an image server's work is GET.
package light

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	// MaxConcurrent is how many light requests a replica runs at once. Further ones are ordinary requests.
	MaxConcurrent = 256
	// maxListLength keeps the list small enough for a header.
	maxListLength = 2048
)

var methods = []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "QUERY", "PROPFIND", "REPORT"}

// A List selects requests. The zero List selects none.
type List []requestPattern

type requestPattern struct {
	method string // "" for all
	path   string // "" for all
}

// Parse reads entries that are separated by commas or lines. Each is a method, a path, or both. In a path, * stands for one
// segment, and at the end for one or more. The error is a noun phrase that says what is valid.
func Parse(text string) (list List, err error) {
	for item := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || r == '\n' }) {
		var e requestPattern
		words := strings.Fields(item)
		if len(words) > 0 && slices.Contains(methods, strings.ToUpper(words[0])) {
			e.method, words = strings.ToUpper(words[0]), words[1:]
		}
		if len(words) > 0 && isPattern(words[0]) {
			e.path, words = words[0], words[1:]
		}
		if len(words) > 0 {
			return nil, fmt.Errorf(`a list such as "GET, POST /jobs/*/cancel", but %q does not fit: an entry is a method, a path or both, `+
				"a path is written as in a URL without a query, and * is a whole segment", words[0])
		}
		if e != (requestPattern{}) {
			list = append(list, e)
		}
	}
	if len(list.String()) > maxListLength {
		return nil, fmt.Errorf("a list of at most %d characters", maxListLength)
	}
	return list, nil
}

func isPattern(path string) bool {
	for segment := range strings.SplitSeq(path, "/") {
		if segment != "*" && strings.ContainsFunc(segment, func(r rune) bool { return r > '~' || strings.ContainsRune(`*"{}<>`, r) }) {
			return false
		}
	}
	return isCanonicalPath(path)
}

// String returns a text that is parsed as the same List, and is safe in a header.
func (l List) String() string {
	var entries []string
	for _, e := range l {
		entries = append(entries, strings.TrimSpace(e.method+" "+e.path))
	}
	return strings.Join(entries, ", ")
}

// Matches reports whether r is light. target is its path as the handler receives it, not decoded, and may have a query. GET
// includes HEAD and MCP's listening stream. A request that a server might take for another one is not light.
func (l List) Matches(r *http.Request, target string) bool {
	for _, e := range l {
		if e.method != "" && e.method != r.Method && (e.method != http.MethodGet || r.Method != http.MethodHead && !IsMCPListen(r)) {
			continue
		}
		if path, _, _ := strings.Cut(target, "?"); e.path == "" || matches(e.path, path) && isCanonicalPath(path) {
			return r.Header["X-Http-Method-Override"] == nil && r.Header["X-Http-Method"] == nil && r.Header["X-Method-Override"] == nil
		}
	}
	return false
}

func matches(pattern, path string) bool {
	for {
		want, restOfPattern, wantsMore := strings.Cut(pattern, "/")
		got, rest, hasMore := strings.Cut(path, "/")
		switch {
		case want != got && (want != "*" || got == ""):
			return false
		case !wantsMore:
			return !hasMore || want == "*"
		case !hasMore:
			return false
		}
		pattern, path = restOfPattern, rest
	}
}

// isCanonicalPath reports whether all servers split path into the same segments. Some resolve dots, merge slashes, decode twice, take
// a backslash for a slash, or cut a path at one of the other characters.
func isCanonicalPath(path string) bool {
	if !strings.HasPrefix(path, "/") || strings.Contains(path, "//") {
		return false
	}
	for raw := range strings.SplitSeq(path, "/") {
		segment, err := url.PathUnescape(raw)
		if err != nil || segment != "" && strings.Trim(segment, ". ") == "" || !utf8.ValidString(segment) ||
			strings.ContainsAny(segment, `/\%;?#`) || strings.ContainsFunc(segment, unicode.IsControl) {
			return false
		}
	}
	return true
}
