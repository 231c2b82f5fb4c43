package fork

import (
	"cmp"
	"maps"
	"net"
	"net/http"
	"net/url"
	paths "path"
	"slices"
	"strconv"
	"strings"
)

// appendCGIEnv adds the variables of RFC 3875, section 4.1, for a request whose body has that length. They never replace
// one in env: so users can set SCRIPT_NAME, and no header changes a setting such as HTTP_PORT.
func (h *Handler) appendCGIEnv(env []string, r *http.Request, length int64) []string {
	env = slices.Clip(env)
	add := func(name, value string) {
		if !hasVariable(h.Environ, name) {
			env = appendVariable(env, name, value)
		}
	}
	host := url.URL{Host: r.Host}
	server := cmp.Or(host.Hostname(), "localhost")
	if strings.Contains(server, ":") {
		server = "[" + server + "]"
	}
	client, _, _ := net.SplitHostPort(r.RemoteAddr)
	add("GATEWAY_INTERFACE", "CGI/1.1")
	add("SERVER_SOFTWARE", "fwatchdog")
	add("SERVER_PROTOCOL", r.Proto)
	add("SERVER_NAME", server)
	add("SERVER_PORT", cmp.Or(host.Port(), "80"))
	add("REMOTE_ADDR", client)
	add("REQUEST_METHOD", r.Method)
	add("REQUEST_URI", r.URL.RequestURI())
	add("SCRIPT_NAME", "")
	add("PATH_INFO", cleanPath(r.URL.Path))
	add("QUERY_STRING", r.URL.RawQuery)
	add("REDIRECT_STATUS", "200") // php-cgi refuses to run without it
	if length > 0 {
		add("CONTENT_LENGTH", strconv.FormatInt(length, 10))
	}
	if contentType := r.Header.Get("Content-Type"); contentType != "" {
		add("CONTENT_TYPE", contentType)
	}
	if !h.CGIHeaders {
		return env
	}
	add("HTTP_HOST", r.Host)
	for _, field := range slices.Sorted(maps.Keys(r.Header)) {
		// Proxy is httpoxy; see proxy. A name with "_" could pass for one with "-" that a proxy has set.
		if strings.ContainsAny(field, "_=\x00") || slices.Contains([]string{"Proxy", "Host", "Content-Length", "Content-Type"}, field) {
			continue
		}
		add("HTTP_"+strings.ToUpper(strings.ReplaceAll(field, "-", "_")), joinLines(field, r.Header[field]))
	}
	return env
}

// cleanPath resolves ".." as web servers do, because programs append PATH_INFO to a directory.
func cleanPath(p string) string {
	clean := paths.Clean("/" + p)
	if strings.HasSuffix(p, "/") && clean != "/" {
		return clean + "/"
	}
	return clean
}
