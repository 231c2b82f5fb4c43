//go:build nethttpomithttp2

package httpserver

// HasHTTP2 reports whether net/http was built with HTTP/2.
const HasHTTP2 = false
