package main_test

import (
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// openPrinted requests a URL as a browser resolves it, and returns the body.
func openPrinted(t *testing.T, url string, status int) string {
	t.Helper()
	r, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if host := r.URL.Hostname(); strings.HasSuffix(host, ".localhost") {
		r.URL.Host = "127.0.0.1:" + r.URL.Port()
	} else if !net.ParseIP(host).IsLoopback() {
		t.Fatalf("%s: browsers reject this address", url)
	}
	response, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != status {
		t.Errorf("%s: %s %q, %v", url, response.Status, body, err)
	}
	return strings.TrimSpace(string(body))
}

// TestPrintedURLsWork: also with a namespace, with a name of weir itself, and after a reload.
func TestPrintedURLsWork(t *testing.T) {
	t.Parallel()
	const stack = `functions:
  shop: {fprocess: echo shop}
  report: {fprocess: echo report.staging, namespace: staging}
  gateway: {fprocess: echo gateway}
`
	p := newProgram(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t), "WEIR_LISTEN=:0", "WEIR_DASHBOARD_LISTEN=0.0.0.0:0")
	p.Write("stack.yaml", stack)
	p.Args = []string{"up", "--verbose"}
	p.Launch()
	printed := func(pattern string) (found []string) {
		t.Helper()
		line := regexp.MustCompile(pattern)
		p.Until("the log has "+pattern, func() bool {
			found = line.FindStringSubmatch(p.Log.String())
			return found != nil
		})
		return found[1:]
	}
	check := func(name, host string) {
		t.Helper()
		for _, url := range printed(`msg=function name=` + name + ` url=(\S+) browser=(http://` + host + `:\d+/)\n`) {
			if body := openPrinted(t, url, http.StatusOK); body != name {
				t.Errorf("%s: %q, want %q", url, body, name)
			}
		}
	}
	check("shop", "shop.localhost")
	check("report.staging", "report.staging.localhost")
	check("gateway", "gateway.default.localhost")
	openPrinted(t, printed(`msg=dashboard url=(\S+) `)[0], http.StatusUnauthorized)

	p.Write("stack.yaml", stack+"  added: {fprocess: echo added}\n")
	check("added", "added.localhost")
	if n := strings.Count(p.Log.String(), "msg=function name=shop "); n != 1 {
		t.Errorf("the URLs of shop are printed %d times", n)
	}
}
