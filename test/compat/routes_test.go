package compat

import (
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestRoutes lists the methods and paths that weir serves. It tries every path in the source of package api.
//
//test:slow
func TestRoutes(t *testing.T) {
	t.Parallel()
	paths := newLoader(t).constants(`^/[a-z][a-z0-9/-]*$`, "internal/command/api")
	w := programtest.NewLocalWeir(t, `functions: {name: {fprocess: "true"}}`).Launch().Ready()
	unknown := send(t, "GET", w.URL+"/no-such-path")
	today := surface{}
	for path := range paths {
		url := w.URL + path
		if strings.HasSuffix(path, "/") {
			url, path = url+"name", path+"NAME"
		}
		for _, method := range []string{"GET", "POST", "PUT", "PATCH", "DELETE"} {
			r := send(t, method, url, withPassword)
			if r.status == http.StatusMethodNotAllowed || r.status == unknown.status && r.body == unknown.body {
				continue
			}
			today.add("%s %s", path, method)
			if send(t, method, url).status != http.StatusUnauthorized {
				today.add("%s %s without a password", path, method)
			}
		}
	}
	check(t, "testdata/routes.txt", today)
}
