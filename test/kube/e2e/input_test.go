package e2e

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// A response is what these tests check of an HTTP response.
type response struct {
	status int
	header http.Header
	body   string
}

// send sends one request. user is USER:PASSWORD for basic authentication; ""
// sends none.
func send(t *testing.T, method, url, user string, body []byte) response {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if name, secret, ok := strings.Cut(user, ":"); ok {
		req.SetBasicAuth(name, secret)
	}
	resp, err := plainClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response{resp.StatusCode, resp.Header, string(text)}
}

// Unknown functions, invalid names and missing credentials get the right status
// and a message that names the problem.
func TestBadInput(t *testing.T) {
	requireCluster(t)
	r := sharedRelease(t)
	w := r.instances(t, 2)[0]
	const admin = "admin:" + password
	for _, tc := range []struct {
		method, path, user string
		status             int
		text               string
	}{
		{"GET", "/function/nosuch", "", 404, "nosuch"},
		{"POST", "/function/nosuch/further?a=b", "", 404, "nosuch"},
		{"GET", "/function/weir", "", 404, "weir"}, // a Deployment that is not a function
		{"GET", "/function/nosuch.kube-system", "", 404, "nosuch"},
		{"GET", "/wake-function/nosuch", "", 404, "nosuch"},
		{"GET", "/status-function/nosuch", "", 404, "nosuch"},
		{"GET", "/function/Bad_Name", "", 400, "Bad_Name"},
		{"GET", "/function/-x", "", 400, "-x"},
		{"GET", "/function/", "", 400, ""},
		{"GET", "/function/..%2f..%2fsystem%2ffunctions", "", 400, ""},
		{"GET", "/function/198.51.100.1:6443/", "", 400, ""},
		{"POST", "/system/functions", admin, 400, "expected JSON"},
		{"PUT", "/system/functions", admin, 400, "expected JSON"},
		{"DELETE", "/system/functions", admin, 400, "expected JSON"},
		{"POST", "/system/secrets", admin, 400, "expected JSON"},
		{"GET", "/system/functions", "", 401, ""},
		{"POST", "/system/functions", "", 401, ""},
		{"GET", "/system/function/nosuch", "", 401, ""},
		{"POST", "/system/scale-function/nosuch", "", 401, ""},
		{"GET", "/system/info", "", 401, ""},
		{"GET", "/system/no-such-route", "", 401, ""},
		{"GET", "/system/functions", "admin:wrong", 401, ""},
		{"GET", "/system/functions", "somebody:" + password, 401, ""},
		{"GET", "/system/functions", admin, 200, "["},
		{"GET", "/system/info", admin, 200, "weir"},
		{"GET", "/system/function/nosuch", admin, 404, "nosuch"},
		{"GET", "/no-such-route", "", 404, ""},
		{"GET", "/metrics", "", 404, ""}, // served on another port
		{"GET", "/healthz", "", 200, ""},
	} {
		a := send(t, tc.method, w.url+tc.path, tc.user, nil)
		if a.status != tc.status || !strings.Contains(a.body, tc.text) {
			t.Errorf("%s %s as %q: %d %.200q, want %d and %q", tc.method, tc.path, tc.user, a.status, a.body, tc.status, tc.text)
		}
		if a.status == 401 && !strings.HasPrefix(a.header.Get("WWW-Authenticate"), "Basic ") {
			t.Errorf("%s %s: 401 without WWW-Authenticate", tc.method, tc.path)
		}
	}
}

// weir is not an open proxy: no absolute request target, Host header or CONNECT
// reaches another address.
func TestNoOpenProxy(t *testing.T) {
	c := requireNode(t)
	r := sharedRelease(t)
	w := r.instances(t, 2)[0]
	api := strings.TrimPrefix(c.server, "https://")
	for _, head := range []string{
		"GET http://" + api + "/version HTTP/1.1\r\nHost: " + api,
		"GET /version HTTP/1.1\r\nHost: " + api,
		"CONNECT " + api + " HTTP/1.1\r\nHost: " + api,
	} {
		conn, err := net.DialTimeout("tcp", strings.TrimPrefix(w.url, "http://"), 10*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		conn.SetDeadline(time.Now().Add(waitTimeout))
		fmt.Fprintf(conn, "%s\r\nConnection: close\r\n\r\n", head)
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Errorf("%q: %v", head, err)
		} else if resp.StatusCode < 400 || resp.StatusCode >= 500 {
			t.Errorf("%q: %s", head, resp.Status)
		}
		conn.Close()
	}
}

// Requests above a limit are rejected with Retry-After. Requests within it
// wait, and finally get the reason why no pod started.
func TestLimits(t *testing.T) {
	c := requireNode(t)
	const maxWaiting = 5
	r := c.install(t, "e2e-bounds", "env.WEIR_MAX_BODY=64Ki", fmt.Sprintf("env.WEIR_HOLD_REQUESTS=%d", maxWaiting), "env.WEIR_HOLD_TIMEOUT=10s")
	w := r.instances(t, 2)[0]

	f := r.deploy(t, scaleToZero("small", nil))
	if a := send(t, "POST", w.url+f.path(), "", randomBody(1, 64<<10)); a.status != 200 || len(a.body) != 64<<10 {
		t.Errorf("a body of the maximum size: %d, %d bytes", a.status, len(a.body))
	}
	if a := send(t, "POST", w.url+f.path(), "", randomBody(1, 64<<10+1)); a.status != 413 {
		t.Errorf("a body above the maximum size: %d %.200q", a.status, a.body)
	}

	unschedulable := scaleToZero("never", nil) // requests wait, as for a new node
	unschedulable.Patch = func(d map[string]any) { podSpec(d)["nodeSelector"] = map[string]any{"no-such": "node"} }
	never := r.deploy(t, unschedulable)
	answers := make(chan response, maxWaiting)
	var waiting sync.WaitGroup
	for range maxWaiting {
		waiting.Go(func() { answers <- send(t, "GET", w.url+never.path(), "", nil) })
	}
	eventually(t, "the maximum number of requests waits", func() error {
		if n := w.scrape(t)[`weir_held_requests{function_name="never.`+r.namespace+`"}`]; n != maxWaiting {
			return fmt.Errorf("%v are waiting", n)
		}
		return nil
	})
	rejected := send(t, "GET", w.url+never.path(), "", nil)
	waiting.Wait()
	close(answers)
	check := func(what string, a response, text string) {
		if a.status != 503 || a.header.Get("Retry-After") == "" || !strings.Contains(a.body, text) {
			t.Errorf("%s: %d, Retry-After %q, %.300q", what, a.status, a.header.Get("Retry-After"), a.body)
		}
	}
	check("one request above the limit", rejected, "waiting already")
	for a := range answers {
		check("a request that waited", a, "started within 10s")
	}
}

// If a Service is named weir, Kubernetes sets WEIR_PORT and similar variables
// in weir's containers unless enableServiceLinks is false. weir must start
// nevertheless.
func TestServiceNamedWeir(t *testing.T) {
	c := requireNode(t)
	r := c.install(t, "e2e-links")
	c.k(t, "-n", r.namespace, "patch", "deployment", "weir", "-p", `{"spec":{"template":{"spec":{"enableServiceLinks":true}}}}`)
	c.k(t, "-n", r.namespace, "rollout", "status", "deployment", "weir", "--timeout", waitTimeout.String())
	instances := r.instances(t, 2)
	for _, w := range instances {
		environ := environment(t, w.name)
		for _, name := range []string{"WEIR_PORT", "WEIR_SERVICE_HOST", "WEIR_SERVICE_PORT", "WEIR_PORT_8080_TCP_ADDR"} {
			if environ[name] == "" {
				t.Errorf("Kubernetes did not set %s for %s, so this test has no effect", name, w.name)
			}
		}
	}
	f := r.deploy(t, scaleToZero("service-links", nil))
	if err := expectHello(instances[0].url + f.path()); err != nil {
		t.Error(err)
	}
	c.fault(t, "pod-kill", r.namespace+"/"+instances[0].name)
	eventually(t, "it starts again", func() error {
		pods, err := c.pods(r.namespace, "app.kubernetes.io/name=weir")
		if err != nil {
			return err
		}
		for _, p := range pods {
			if p.Metadata.Name == instances[0].name && p.ready() && p.Status.ContainerStatuses[0].RestartCount > 0 {
				return nil
			}
		}
		return fmt.Errorf("%s is not ready again", instances[0].name)
	})
	for _, w := range r.instances(t, 2) {
		if err := expectHello(w.url + f.path()); err != nil {
			t.Errorf("through %s: %v", w.name, err)
		}
	}
	for line := range strings.Lines(c.k(t, "-n", r.namespace, "logs", "-l", "app.kubernetes.io/name=weir", "--tail=-1")) {
		if strings.Contains(line, "unknown setting") {
			t.Errorf("a service link is reported as an unknown setting: %s", line)
		}
	}
}

// environment returns the environment of a pod's process on this machine.
func environment(t *testing.T, pod string) map[string]string {
	t.Helper()
	paths, err := filepath.Glob("/proc/[0-9]*/environ")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // the process has exited
		}
		environ := map[string]string{}
		for entry := range strings.SplitSeq(string(text), "\x00") {
			name, value, _ := strings.Cut(entry, "=")
			environ[name] = value
		}
		if environ["HOSTNAME"] == pod {
			return environ
		}
	}
	t.Fatalf("no process of pod %s", pod)
	return nil
}
