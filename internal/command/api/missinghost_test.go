package api

import (
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
)

func TestHostOfAMissingFunctionHasNoRoutes(t *testing.T) {
	t.Parallel()
	for namespaces, hosts := range map[string]map[string]bool{
		"fn": {
			"gone.fn": true, "Gone.FN.:8080": true, "gone.fn.svc": true, "gone.fn.svc.cluster.local": true, "gone.fn.localhost": true,
			"alias.fn": false, "gone": false, "gone.localhost": false, "gone.team": false, "example.com": false, "gone.fn.example.com": false,
		},
		"fn,team": {"gone.team": true, "gateway.team": true, "gone.other": false},
		"*": {
			"gone.fn": true, "gone.dev": true, "gone.team-a": true, "gone.app.svc": true, "echo.openfaas-fn": true,
			"example.com": false, "example.app": false, "nas.lan": false, "gateway.openfaas": false, "gateway.openfaas.svc.cluster.local": false,
			"my.pc.localhost": false, "10.0.0.1": false, "[::1]": false,
		},
	} {
		a := newAPIFixture(t, func(c *testConfig) {
			c.Namespaces = strings.Split(namespaces, ",")
			c.Hosts = []string{"alias.fn"}
		})
		a.put(function.Ref{Name: "other", Namespace: "dev"}, false)
		for host, isMissing := range hosts {
			for _, target := range []string{"/function/echo", "/status-functions", "/healthz", "/system/functions"} {
				got := a.request("GET", target, "", func(r *http.Request) { r.Host = host })
				if (got.Code == http.StatusNotFound) != isMissing {
					t.Errorf("namespaces %s, %s%s: got %d %s", namespaces, host, target, got.Code, got.Body)
				}
			}
		}
	}
}

// An ExternalName Service can be an alias of weir.
func TestOwnClientsKeepAnAliasWithAPort(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	for _, c := range []struct {
		host, header string
		want         int
	}{
		{"faas.fn:8080", "Accept", 200},
		{"faas.fn:8080", "X-Forwarded-For", 404},
		{"faas.fn", "Accept", 404}, // as from a proxy that adds no header
	} {
		got := a.request("GET", "/function/echo", "", func(r *http.Request) {
			fromPrivateNetwork(r)
			r.Host = c.host
			r.Header.Set(c.header, "x")
		})
		if got.Code != c.want {
			t.Errorf("%+v: got %d %s", c, got.Code, got.Body)
		}
	}
}
