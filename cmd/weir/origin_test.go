package main_test

import (
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

const pathPrinter = `sh -c 'echo "$OPENFAAS_NAME got $Http_Path"'`

func TestRunServesItsFunctionAtTheRoot(t *testing.T) {
	t.Parallel()
	p := newRun(t, "--mode", "streaming", "--", "sh", "-c", `echo "got $Http_Path"`).launchRun()
	if first := regexp.MustCompile(`http://\S+`).FindString(p.Log.String()); first != p.URL+"/" {
		t.Errorf("the first address is %s", first)
	}
	for path, want := range map[string]string{
		"/": "got /\n", "/pkg/-/a.tgz": "got /pkg/-/a.tgz\n", "/system/settings": "got /system/settings\n",
		"/function/f/a": "got /a\n", "/status-function/f": `"Name":"f"`,
	} {
		p.get(path).check(t, http.StatusOK, want)
	}
	p.request(http.MethodPost, "/async-function/f", "").check(t, http.StatusAccepted)
}

// askPort sends a GET to an address, and returns its status and body, or 0 if nothing answers.
func askPort(address, path string, header ...string) (status int, body string) {
	r, _ := http.NewRequest(http.MethodGet, "http://"+address+path, nil)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	r.Host = r.Header.Get("Host")
	response, err := client.Do(r)
	if err != nil {
		return 0, ""
	}
	defer func() { _ = response.Body.Close() }()
	var text strings.Builder
	_ = response.Write(&text)
	return response.StatusCode, text.String()
}

//test:slow
func TestFunctionHasAPortOfItsOwn(t *testing.T) {
	t.Parallel()
	key, hash := newKey(t)
	first, second := programtest.FreeAddr(t), programtest.FreeAddr(t)
	_, port, _ := net.SplitHostPort(first)
	p := newProgram(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t))
	save := func(shop, other string) {
		p.Write("stack.yaml", fmt.Sprintf("functions:\n  shop:\n    fprocess: %s\n    annotations: {weir/zero: 'true', %s}\n  other:\n    fprocess: %[1]s\n    annotations: {%[3]s}\n",
			pathPrinter, shop, other))
	}
	await := func(address, path string, status int, text string, header ...string) {
		t.Helper()
		p.Until(fmt.Sprintf("%s%s with %q responds with %d %q", address, path, header, status, text), func() bool {
			got, body := askPort(address, path, header...)
			return got == status && strings.Contains(body, text)
		})
	}
	save("weir/listen: "+port, "")
	p.Args = []string{"up"}
	p.Launch().Ready()
	p.WaitLog("url=http://" + first + "/")
	for _, path := range []string{"/", "/healthz", "/function/other", "/system/functions"} {
		await(first, path, http.StatusOK, "shop got "+path)
	}
	await(first, "/", http.StatusOK, "shop got /", "Host", "other.default")
	await(first, "/", http.StatusForbidden, "WEIR_HOSTS", "Host", "rebound.example.com:"+port)

	save("weir/listen: "+port, "weir/listen: "+port)
	p.WaitLog("other: weir/listen has port " + port + ", but so has that of shop")

	save("weir/listen: '"+second+"', weir/keys: "+hash, "weir/listen: "+port)
	await(first, "/", http.StatusOK, "other got /")
	await(second, "/", http.StatusUnauthorized, "")
	await(second, "/", http.StatusOK, "shop got /", "X-Api-Key", key)

	save("weir/max: 2", "weir/max: 2")
	await(second, "/", 0, "")

	_, taken, _ := net.SplitHostPort(p.Addr)
	save("weir/listen: "+taken, "weir/max: 2")
	p.Until("the status names the taken port", func() bool {
		_, body := askPort(p.Addr, "/system/function/shop", "Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte("admin:"+programtest.WeirPassword)))
		return strings.Contains(body, "a free port")
	})
}

func TestRedirectStaysAsItIsForAProxyWithoutHeaders(t *testing.T) {
	t.Parallel()
	p := newRun(t, "--", "python3", "-m", "http.server", "--bind", "127.0.0.1", "$PORT")
	p.Env = append(p.Env, "PATH="+languagePath(t))
	p.launchRun()
	for host, want := range map[string]string{p.Addr: "/function/f/tmp/", "shop.example.com": "/tmp/"} {
		r, _ := http.NewRequest(http.MethodGet, p.URL+"/function/f/tmp", nil)
		r.Host = host
		response, err := client.Transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()
		if got := response.Header.Get("Location"); got != want {
			t.Errorf("with the host %s: %s to %q, want %s", host, response.Status, got, want)
		}
	}
}

func TestSecondUpStartsBesideTheFirst(t *testing.T) {
	t.Parallel()
	for range 2 {
		p := newProgram(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t), "WEIR_METRICS_LISTEN=")
		p.Write("stack.yaml", "functions: {f: {fprocess: echo hello}}\n")
		p.Args = []string{"up"}
		p.Launch().Ready()
		p.get("/function/f").check(t, http.StatusOK, "hello")
	}
}
