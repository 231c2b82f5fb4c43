package main_test

import (
	"net"
	"net/http"
	"net/url"
	"regexp"
	"testing"
)

func TestReboundHostIsRefusedOnEveryPort(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n  env: {fprocess: sh -c 'env; env >&2'}\n",
		"WEIR_DATA_DIR=data", "WEIR_DASHBOARD_LISTEN=127.0.0.1:0", "WEIR_HOSTS=alias.example.com")
	p.request("POST", "/async-function/env", "").check(t, http.StatusAccepted)
	inLog := func(pattern string) string {
		find := regexp.MustCompile(pattern).FindStringSubmatch
		p.Until("the log has "+pattern, func() bool { return find(p.Log.String()) != nil })
		return find(p.Log.String())[1]
	}
	for name, address := range map[string]string{
		"gateway":   p.URL + "/function/env",
		"metrics":   p.MetricsURL,
		"dashboard": inLog(`msg=dashboard url=(\S+)`),
		"progress":  inLog(`Progress_Url=(\S+)`),
	} {
		target, err := url.Parse(address)
		if err != nil {
			t.Fatal(err)
		}
		onPort := func(host string) string { return net.JoinHostPort(host, target.Port()) }
		for host, wantRefused := range map[string]bool{
			onPort("pages.example.com"):           true,
			onPort("env.default.svc.example.com"): true,
			onPort("localhost"):                   false,
			onPort("env.localhost"):               false,
			onPort("env.default"):                 false,
			onPort("alias.example.com"):           false,
			"shop.example.com":                    false, // a proxy
		} {
			header := http.Header{"X-Forwarded-Host": {"localhost"}}
			response, err := client.Do(&http.Request{Method: http.MethodGet, URL: target, Host: host, Header: header})
			if err != nil {
				t.Fatal(err)
			}
			_ = response.Body.Close()
			if refused := response.StatusCode == http.StatusForbidden; refused != wantRefused {
				t.Errorf("%s, Host %s: got %s, want refused: %v", name, host, response.Status, wantRefused)
			}
		}
	}
}
