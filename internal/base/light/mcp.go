package light

import "net/http"

// HeaderMCPMethod repeats the method of an MCP message, since revision 2026-07-28.
const HeaderMCPMethod = "Mcp-Method"

// maxListenBody is enough for a subscription to a thousand resources, and keeps an upload from passing as one.
const maxListenBody = 128 << 10

// IsMCPListen reports whether r opens MCP's stream of notifications. It is a POST, but counts as a GET for an event stream.
func IsMCPListen(r *http.Request) bool {
	if r.Method != http.MethodPost || r.ContentLength < 0 || r.ContentLength > maxListenBody {
		return false
	}
	method := r.Header[HeaderMCPMethod]
	return len(method) == 1 && method[0] == "subscriptions/listen"
}

// IsSubscription reports whether r asks for an endless event stream. A stream that responds to another POST is work for that request.
func IsSubscription(r *http.Request) bool {
	return r.Method == http.MethodGet && r.Header.Get("Accept") == "text/event-stream" || IsMCPListen(r)
}
