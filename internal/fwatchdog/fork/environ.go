package fork

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// The environment contains each request header as Http_NAME, with the name in canonical
// case, "_" instead of "-", and all its lines. The following variables describe the
// request, and no header can set them.
const (
	envPrefix           = "Http_"
	envMethod           = envPrefix + "Method"
	envQuery            = envPrefix + "Query"
	envPath             = envPrefix + "Path"
	envTransferEncoding = envPrefix + "Transfer_Encoding"
	// Only in classic mode:
	envContentLength       = envPrefix + "Content_Length"
	envContentLengthLegacy = envPrefix + "ContentLength"
	envHost                = envPrefix + "Host"
	// envProxy is never set: HTTP clients in many languages send their requests to the
	// address in http_proxy (httpoxy, CVE-2016-5385).
	envProxy = envPrefix + "Proxy"
)

// splitEnviron separates the variables that a request header can replace.
func splitEnviron(environ []string) (base, header []string) {
	for _, kv := range environ {
		if strings.HasPrefix(kv, envPrefix) {
			header = append(header, kv)
		} else {
			base = append(base, kv)
		}
	}
	return base, header
}

// environ returns the environment of the process for r.
func (h *Handler) environ(r *http.Request) []string {
	if !h.CGIHeaders {
		return h.Environ
	}
	env := make([]string, len(h.baseEnv), len(h.baseEnv)+len(h.headerEnv)+len(r.Header)+8)
	copy(env, h.baseEnv)
	env = h.appendRequestEnv(env, r)
	for _, kv := range h.headerEnv {
		name, _, _ := strings.Cut(kv, "=")
		if !hasVariable(env[len(h.baseEnv):], name) {
			env = append(env, kv)
		}
	}
	return env
}

func (h *Handler) appendRequestEnv(env []string, r *http.Request) []string {
	env = appendVariable(env, envMethod, r.Method)
	if r.URL.RawQuery != "" {
		env = appendVariable(env, envQuery, r.URL.RawQuery)
	}
	if r.URL.Path != "" {
		env = appendVariable(env, envPath, r.URL.Path)
	}
	if len(r.TransferEncoding) > 0 {
		env = appendVariable(env, envTransferEncoding, r.TransferEncoding[0])
	}
	if h.Mode == Classic {
		length := strconv.FormatInt(r.ContentLength, 10)
		env = append(env, envContentLengthLegacy+"="+length, envContentLength+"="+length)
		if r.Host != "" {
			env = appendVariable(env, envHost, r.Host)
		}
	}
	return h.appendHeaderEnv(env, r.Header)
}

// appendHeaderEnv adds the headers sorted by name. If two names result in the same
// variable, the one with "-" is used and not the one with "_".
func (h *Handler) appendHeaderEnv(env []string, header http.Header) []string {
	var array [32]string
	names := array[:0]
	for name := range header {
		names = append(names, name)
	}
	slices.Sort(names)
	first := len(env)
	for _, field := range names {
		values := header[field]
		if len(values) == 0 || strings.ContainsAny(field, "=\x00") {
			continue
		}
		name := envPrefix + strings.ReplaceAll(field, "-", "_")
		if h.isReservedVariable(name) || strings.Contains(field, "_") && hasVariable(env[first:], name) {
			continue
		}
		env = appendVariable(env, name, joinLines(field, values))
	}
	return env
}

// joinLines returns the lines of a repeated header as if they had been sent as one.
func joinLines(field string, values []string) string {
	if field == "Cookie" {
		return strings.Join(values, "; ")
	}
	return strings.Join(values, ", ")
}

// isReservedVariable reports whether headers cannot set this variable, in any case.
func (h *Handler) isReservedVariable(name string) bool {
	for _, r := range [...]string{envProxy, envMethod, envQuery, envPath, envTransferEncoding} {
		if strings.EqualFold(name, r) {
			return true
		}
	}
	if h.Mode != Classic {
		return false
	}
	return strings.EqualFold(name, envContentLength) || strings.EqualFold(name, envContentLengthLegacy) || strings.EqualFold(name, envHost)
}

// appendVariable writes a NUL byte, which a decoded path can contain, as %00. In a
// variable it would end the path.
func appendVariable(env []string, name, value string) []string {
	if strings.IndexByte(value, 0) >= 0 {
		value = strings.ReplaceAll(value, "\x00", "%00")
	}
	return append(env, name+"="+value)
}

func hasVariable(env []string, name string) bool {
	for _, kv := range env {
		if len(kv) > len(name) && kv[len(name)] == '=' && kv[:len(name)] == name {
			return true
		}
	}
	return false
}
