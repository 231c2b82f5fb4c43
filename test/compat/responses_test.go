package compat

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestRunningPrograms uses both programs as clients do. It lists the status, headers and JSON fields
// of each response, and then the metrics.
//
//test:slow
func TestRunningPrograms(t *testing.T) {
	t.Parallel()
	s := &session{t: t, lines: surface{}}
	handler := httptest.NewServer(s)
	t.Cleanup(handler.Close)

	weir := programtest.NewLocalWeir(t, strings.ReplaceAll(stack, "HANDLER", handler.URL),
		"WEIR_DATA_DIR=data", "WEIR_CALLBACK_ALLOW=127.0.0.1").Launch().Ready()
	s.program, s.url = "weir", weir.URL
	s.callFunctions()
	s.describeFunctions()
	s.callAsynchronously(handler.URL)
	s.useDeadLetters()
	s.program, s.url = "weir metrics port", strings.TrimSuffix(weir.MetricsURL, "/metrics")
	s.see("GET", "/healthz", "")

	watchdog := programtest.StartWatchdog(t, "mode=classic", "fprocess=cat", "marshal_request=true", "content_type=application/json",
		"max_inflight=auto", "max_queue=1", "listen_address=127.0.0.1").Ready()
	s.program, s.url = "fwatchdog", watchdog.URL
	s.see("GET", "/_/health", "")
	s.see("GET", "/_/ready", "")
	s.see("POST", "/", "marshal_request", withBody("x"))

	sleeping := programtest.StartWatchdog(t, "mode=http", "fprocess=sleep 1000", "upstream_url="+handler.URL, "handler_idle_timeout=1h", "handler_sleep=hibernate", "handler_restart=true", "KUBERNETES_SERVICE_HOST=127.0.0.1").Ready()

	s.mu.Lock()
	check(t, "testdata/responses.txt", s.lines)
	s.mu.Unlock()
	checkMetrics(t, map[string]string{weir.MetricsURL: "weir", watchdog.MetricsURL: "fwatchdog", sleeping.MetricsURL: "fwatchdog"})
}

const stack = `functions:
  cat: {fprocess: cat, labels: {weir/zero: "true", weir/target: "10"}}
  hibernating: {fprocess: cat, environment: {mode: http, handler_sleep: hibernate}, labels: {weir/zero: "true"}}
  stopped: {fprocess: cat, labels: {weir/stopped: "true"}}
  remote: {url: HANDLER, labels: {weir/retry-attempts: "1", weir/max: many}}
  patient: {url: HANDLER, labels: {weir/retry-min-wait: 1h, weir/retry-jitter: none}}
`

// session sends requests to a program, and records what it sees.
type session struct {
	t            *testing.T
	program, url string

	mu    sync.Mutex
	lines surface
}

func (s *session) callFunctions() {
	s.see("GET", "/healthz", "")
	s.see("GET", "/wake-function/cat", "at zero")
	for _, target := range []string{"cat", "cat.default/a?b=c", "cat.openfaas-fn", "remote/request", "stopped", "none"} {
		s.see("POST", "/function/"+target, "", withBody("x"))
	}
	for _, host := range []string{"cat", "cat.default", "cat.default.svc", "cat.default.svc.cluster.local"} {
		s.see("POST", "/any", "Host "+host, withHost(host))
		s.see("GET", "/system/info", "Host "+host, withHost(host))
	}
	s.see("GET", "/wake-function/cat", "")
	s.see("POST", "/wake-function/cat", "")
	s.see("GET", "/function/cat/_/health", "")
	s.see("GET", "/function/cat/_/ready", "")
}

func (s *session) describeFunctions() {
	s.await("/system/function/cat", `"autoscaling"`)
	s.await("/system/function/cat", `"usedBytes":[1-9]`)
	for _, target := range []string{"/status-function/cat", "/status-function/none", "/status-functions", "/status-functions-stream"} {
		s.see("GET", target, "")
	}
	for _, target := range []string{"functions", "function/cat", "function/cat?namespace=none", "function/none", "info", "namespaces"} {
		s.see("GET", "/system/"+target, "", withPassword)
	}
	for _, body := range []string{`{"serviceName":"cat","replicas":1}`, `{"serviceName":"other","replicas":1}`, `{"namespace":"none","replicas":1}`} {
		s.see("POST", "/system/scale-function/cat", body, withPassword, withBody(body))
	}
}

func (s *session) callAsynchronously(handler string) {
	s.see("POST", "/async-function/none", "")
	s.see("GET", "/async-call/none", "")
	s.see("OPTIONS", "/async-function/remote", "preflight", withHeader("Origin", "https://a.example"), withHeader("Access-Control-Request-Method", "POST"))
	s.see("POST", "/async-function/remote", "invalid callback", withHeader("X-Callback-Url", "ftp://127.0.0.1"))

	key := withHeader("Idempotency-Key", "k")
	call := s.submit("remote/call", key, withHeader("X-Callback-Url", handler+"/callback"))
	s.await(call, `"succeeded".*"succeeded"`)
	s.see("GET", call, "succeeded")
	s.see("DELETE", call, "succeeded", withPassword)
	if s.submit("remote/call", key) == call {
		s.add("weir returns the same call for the same Idempotency-Key")
	}

	first, second := s.submit("patient/503"), s.submit("patient/503")
	s.await(first, `"retrying"`)
	s.await(second, `"retrying"`)
	s.see("GET", first, "retrying")
	s.see("GET", "/system/async-calls?function=patient&limit=1", "", withPassword)
	s.see("GET", "/system/async-calls/"+path.Base(first), "", withPassword)
	s.see("GET", "/system/async-backlog?function=patient", "", withPassword)
	s.see("DELETE", "/system/async-calls?function=patient&through=0", "", withPassword)
	s.see("DELETE", "/system/dead-letters?function=patient&through=0", "", withPassword)
	s.see("DELETE", first, "retrying", withPassword)
	s.see("DELETE", "/async-function/"+path.Base(second), "retrying", withPassword)
}

func (s *session) useDeadLetters() {
	var letters []string
	for range 3 {
		call := s.submit("remote/500")
		s.await(call, `"dead"`)
		s.see("GET", call, "dead")
		letters = append(letters, "/system/dead-letters/"+path.Base(call))
		s.await(letters[len(letters)-1], `"dead"`)
	}
	s.see("GET", "/system/dead-letters?function=remote&after=1&limit=1", "", withPassword)
	s.see("GET", letters[0], "", withPassword)
	s.see("DELETE", letters[0], "", withPassword)
	s.see("POST", "/system/dead-letters?limit=1", "", withPassword)
	s.see("POST", letters[2], "", withPassword)
}

// ServeHTTP is the handler of functions, and receives callbacks. If the path is a number, it is the status.
func (s *session) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch name := r.URL.Path[1:]; name {
	case "request", "call", "callback":
		s.addHeaders("weir sends a "+name+":", r.Header)
	default:
		status, err := strconv.Atoi(name)
		if err != nil {
			status = http.StatusNotFound
		}
		w.WriteHeader(status)
	}
	_, _ = io.WriteString(w, "text")
}

// submit starts an asynchronous call, and returns its path.
func (s *session) submit(target string, options ...option) string {
	s.t.Helper()
	r := s.see("POST", "/async-function/"+target, "", append(options, withBody("x"))...)
	if r.header.Get("Location") == "" {
		s.t.Fatalf("POST /async-function/%s no longer returns a Location: %d %s", target, r.status, r.body)
	}
	return r.header.Get("Location")
}

// await waits until the response for a path matches a pattern.
func (s *session) await(path, pattern string) {
	s.t.Helper()
	wanted := regexp.MustCompile(pattern)
	programtest.Eventually(s.t, "GET "+path+" returns "+pattern, func() bool {
		return wanted.MatchString(send(s.t, "GET", s.url+path, withPassword).body)
	})
}

var callID = regexp.MustCompile(`/[a-z2-7]{26}[\w-]*$`)

// see sends a request and records its response. note distinguishes requests with the same method and target.
func (s *session) see(method, target, note string, options ...option) response {
	s.t.Helper()
	r := send(s.t, method, s.url+target, options...)
	request := fmt.Sprintf("%s %s %s", s.program, callID.ReplaceAllString(target, "/ID"), method)
	if note != "" {
		request += " (" + note + ")"
	}
	s.add("%s: status %d", request, r.status)
	s.addHeaders(request+":", r.header)
	var document any
	if json.Unmarshal([]byte(r.body), &document) == nil {
		s.addFields(request+": field ", document)
	}
	return r
}

func (s *session) add(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lines.add(format, args...)
}

// ownHeader matches the headers that are part of the API, as opposed to those of HTTP itself.
var ownHeader = regexp.MustCompile(`^(X-.*|Location|Retry-After|Access-Control-Allow-.*)$`)

func (s *session) addHeaders(message string, header http.Header) {
	for name := range header {
		if ownHeader.MatchString(name) && name != "X-Content-Type-Options" {
			s.add("%s header %s", message, name)
		}
	}
}

// opaque matches the objects whose keys are data, and the explanations of the autoscaler, which may change.
var opaque = regexp.MustCompile(`\.(labels|annotations|envVars|header|autoscaling)$`)

func (s *session) addFields(path string, value any) {
	switch value := value.(type) {
	case map[string]any:
		if opaque.MatchString(path) {
			s.add("%s", path)
			return
		}
		for name, v := range value {
			s.addFields(path+"."+name, v)
		}
	case []any:
		for _, v := range value {
			s.addFields(path+"[]", v)
		}
	default:
		s.add("%s", path)
	}
}
