package proxy

import (
	"math"
	"slices"
	"strings"
)

// knownServer is a server that reads the rest of a request body before it parses the next
// request, or closes the connection. TestRealServers checks that.
type knownServer struct {
	name string
	// responses are patterns for its response to identifyRequest, in which * is any text.
	responses []string
	// maxBody is the longest request body after which a connection can be reused.
	maxBody int64
	// patient means that idle connections cost it little, and that it keeps them by default.
	patient bool
	// closesAfterError means that it may close the connection after a 500 without announcing it.
	// Starlette sends that response, and then passes the exception on to the server.
	closesAfterError bool
}

const anyLength = math.MaxInt64

var knownServers = []knownServer{
	{name: "Go", maxBody: anyLength, responses: []string{
		"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n400 Bad Request"}},
	// It stops reading the connection if a handler pauses a long body, and nothing in
	// the response shows that. Long uploads therefore pay for a new connection.
	{name: "Node.js", maxBody: maxInlineBody, responses: []string{
		"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"}},
	{name: "gunicorn", maxBody: anyLength, responses: []string{
		"HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/html\r\nContent-Length: *"}},
	{name: "nginx", maxBody: anyLength, patient: true, responses: []string{
		"HTTP/1.1 *\r\nServer: nginx*",
		"HTTP/1.1 400 *<html>\r\n<head><title>400 Bad Request</title></head>\r\n<body*<center><h1>400 Bad Request</h1></center>\r\n*"}},
}

// unsafeNames are parts of the Server headers of servers that may leave a body in the connection.
// These are never identified, since a handler could pass identifyRequest on to another server.
var unsafeNames = []string{"BaseHTTP", "SimpleHTTP", "Werkzeug", "WSGIServer"}

// patientNames are parts of the Server headers of servers that are worth identifying even if no
// request has a body.
var patientNames = []string{"nginx", "openresty"}

// recognize returns the server that sends this response to identifyRequest, or nil.
func recognize(response string) *knownServer {
	for i, known := range knownServers {
		if slices.ContainsFunc(known.responses, func(pattern string) bool { return matches(pattern, response) }) {
			return &knownServers[i]
		}
	}
	return nil
}

// matches reports whether s has the form of pattern, in which * is any text.
func matches(pattern, s string) bool {
	part, pattern, more := strings.Cut(pattern, "*")
	s, ok := strings.CutPrefix(s, part)
	if !more {
		return ok && s == ""
	}
	for ok {
		if part, pattern, more = strings.Cut(pattern, "*"); !more {
			return strings.HasSuffix(s, part)
		}
		_, s, ok = strings.Cut(s, part)
	}
	return false
}

func containsAny(s string, parts []string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(s, part) })
}
