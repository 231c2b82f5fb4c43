package queue

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
)

// maxRedirects limits the redirects in one attempt. It is low, because a loop sends the call again each time.
const maxRedirects = 5

var redirectStatuses = []int{
	http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect,
}

// followRedirects delivers a request, and follows the redirects that stay within its function. It returns the last response,
// unless that would repeat work that the handler has done. Then it returns the redirect, which fails the call without a retry.
func followRedirects(r *http.Request, spec *function.Spec, deliver func(*http.Request) Response) Response {
	response := deliver(r)
	var afterWork *Response
	for range maxRedirects {
		if !slices.Contains(redirectStatuses, response.Status) || isRetried(&spec.Retry, &response) {
			break
		}
		target, ok := targetInFunction(r, response.Header.Get("Location"))
		if !ok || entersPrivatePath(&spec.Access, r.RequestURI, target) {
			break
		}
		redirect := response
		if afterWork == nil && hasDoneWork(r, redirect.Status) {
			afterWork = &redirect
		}
		r = redirectedRequest(r, redirect.Status, target)
		response = deliver(r)
		response.Took += redirect.Took
	}
	if afterWork != nil && (!response.Began || isRetried(&spec.Retry, &response)) {
		return *afterWork
	}
	return response
}

// targetInFunction returns the raw path and query that a Location has for the function. ok is false if it leads elsewhere.
func targetInFunction(r *http.Request, location string) (target string, ok bool) {
	from, err := url.ParseRequestURI(r.RequestURI)
	if err != nil || location == "" {
		return "", false
	}
	to, err := from.Parse(location)
	if err != nil || !slices.Contains([]string{"", r.Host, r.Header.Get("X-Forwarded-Host")}, to.Host) {
		return "", false
	}
	target = to.RequestURI()
	if rest, found := strings.CutPrefix(target, r.Header.Get("X-Forwarded-Prefix")+"/"); found {
		target = "/" + rest
	}
	isOtherFunction := strings.HasPrefix(target, "/function/") || strings.HasPrefix(target, "/async-function/")
	return target, strings.HasPrefix(target, "/") && !isOtherFunction
}

// entersPrivatePath reports whether a redirect leads from a public path to a private one. The queue does not know the client of
// a call, which may be a stranger.
func entersPrivatePath(access *function.Access, from, to string) bool {
	stranger := function.Caller{function.CallerIsStranger}
	return access.HidesPath(stranger, to) && !access.HidesPath(stranger, from)
}

// hasDoneWork reports whether a redirect only names a page to fetch. Other redirects ask to repeat the request. That includes
// 301, because a GET would drop the call's body and still count as a success.
func hasDoneWork(r *http.Request, status int) bool {
	return status == http.StatusSeeOther || status == http.StatusFound && r.Method == http.MethodPost
}

// redirectedRequest returns the request that follows a redirect.
func redirectedRequest(r *http.Request, status int, target string) *http.Request {
	next := r.Clone(r.Context())
	next.RequestURI = target
	switch {
	case hasDoneWork(r, status):
		next.Method = http.MethodGet
		next.Body, next.GetBody, next.ContentLength = http.NoBody, nil, 0
		for _, name := range []string{"Content-Encoding", "Content-Length", "Content-Type"} {
			next.Header.Del(name)
		}
	case r.GetBody != nil:
		next.Body, _ = r.GetBody() // the body is in memory
	}
	return next
}
