package main_test

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestErrorCodesOnAllPorts spells the codes out, because programs of others read them.
//
//test:slow
func TestErrorCodesOnAllPorts(t *testing.T) {
	t.Parallel()
	dashboardAddr := programtest.FreeAddr(t)
	p := startLocal(t, "functions:\n"+function(t, "f", nil, scaledToZero)+
		stackEntry("paused", "cat", nil, []string{`weir/stopped: "true"`})+
		stackEntry("late", "sleep 600", nil, append([]string{"weir/hold-timeout: 1s", `weir/starting-page: "true"`}, scaledToZero...)),
		"WEIR_DASHBOARD_LISTEN="+dashboardAddr, "WEIR_MAX_BODY=4")
	gateway, metrics, dashboard := p.URL, strings.TrimSuffix(p.MetricsURL, "/metrics"), "http://"+dashboardAddr
	login := "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("admin:"+programtest.WeirPassword))
	const plain = "Accept: */*"
	for _, c := range []struct {
		url, route, body, header string
		status                   int
		code                     string
	}{
		{gateway, "GET /healthz", "", plain, 200, ""},
		{gateway, "GET /function/f/range", "", "Range: bytes=99999-", 416, ""},
		{gateway, "GET /nothing", "", plain, 404, "not_found"},
		{gateway, "GET /function/nothing", "", plain, 404, "not_found"},
		{gateway, "POST /async-function/nothing", "", plain, 404, "not_found"},
		{gateway, "GET /function/a!b", "", plain, 400, "invalid"},
		{gateway, "PUT /healthz", "", plain, 405, "method"},
		{gateway, "GET /system/info", "", "Authorization: Basic YWRtaW46", 401, "unauthorized"},
		{gateway, "GET /system/secrets", "", plain, 501, "unsupported"},
		{gateway, "POST /function/f", "too long", plain, 413, "body"},
		{gateway, "GET /", "", "Host: paused.default", 503, "stopped"},
		{gateway, "GET /function/paused/_/ready", "", plain, 503, "stopped"},
		{gateway, "GET /function/late/", "", "Accept: text/html", 503, "starting"},
		{gateway, "GET /function/late/", "", plain, 503, "not_started"},
		{metrics, "GET /metrics", "", plain, 200, ""},
		{metrics, "GET /nothing", "", plain, 404, "not_found"},
		{metrics, "POST /demand", "", plain, 405, "method"},
		{dashboard, "GET /", "", plain, 401, "unauthorized"},
		{dashboard, "GET /overview", "", login, 403, "forbidden"},
		{dashboard, "GET /static/nothing", "", login, 404, "not_found"},
	} {
		p.URL = c.url
		method, path, _ := strings.Cut(c.route, " ")
		r := p.request(method, path, c.body, c.header)
		if code := r.Header.Get("X-Weir-Error"); r.StatusCode != c.status || code != c.code {
			t.Errorf("%s at %s: status %d with code %q, want %d with %q", c.route, c.url, r.StatusCode, code, c.status, c.code)
		}
	}
}

func TestMalformedRequestsGetErrorCodes(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "f", nil, scaledToZero))
	for head, code := range map[string]string{
		"GET / HTTP/1.1\r\nno colon":                         "invalid",
		"GET / HTTP/3.0\r\nHost: a":                          "unsupported",
		"GET / HTTP/1.1\r\nA: " + strings.Repeat("a", 2<<20): "header",
	} {
		if got := p.raw(true, head+"\r\n\r\n"); !strings.Contains(got, "X-Weir-Error: "+code+"\r\n") {
			t.Errorf("%.40q: want the code %s in %q", head, code, got)
		}
	}
}
