package main_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/openapitest"
)

// TestResponsesMatchOpenAPI uses every operation of docs/reference/openapi.yaml, and validates what weir sends.
//
//test:slow
func TestResponsesMatchOpenAPI(t *testing.T) {
	t.Parallel()
	requests := newRequestLog(t)
	progressURLs := make(chan string, 1)
	reporter := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if url := r.Header.Get("X-Weir-Progress-Url"); url != "" {
			progressURLs <- url
			_, _ = io.Copy(io.Discard, r.Body) // so that the server notices the cancellation
			<-r.Context().Done()
		}
	}))
	t.Cleanup(reporter.Close)
	p := startAsync(t, "functions:\n  reporter: {url: '"+reporter.URL+"'}\n"+
		loggingFunction(t, "echo", requests, nil, []string{`com.openfaas.retry.min_wait: "1h"`})+
		loggingFunction(t, "once", requests, nil, []string{`com.openfaas.retry.attempts: "1"`})+
		loggingFunction(t, "paused", requests, nil, []string{`weir/stopped: "true"`})+
		loggingFunction(t, "locked", requests, nil, []string{`weir/keys: none`}),
		"WEIR_ASYNC_MAX_BODY=1Ki", "WEIR_ASYNC_RESULT_SIZE=100", "WEIR_CALLBACK_ALLOW=127.0.0.1")
	api := newOpenAPIClient(t, p)

	// A call in each state.
	api.submit(storage.StateSucceeded, "echo/page", "Idempotency-Key: one", "X-Call-Id: job-1")
	succeeded := api.submit(storage.StateSucceeded, "echo/page", "Idempotency-Key: one")
	api.submit(storage.StateRetrying, "echo?status=500", "X-Call-Id: job-2")
	running := api.submit(storage.StateRunning, "echo?ms=600000")
	queued := api.submit(storage.StateQueued, "paused")
	failed := api.submit(storage.StateFailed, "echo?status=400")
	dead := api.submit(storage.StateDead, "once?status=500")
	reporting := api.submit(storage.StateRunning, "reporter")
	_, token, _ := strings.Cut(<-progressURLs, "/weir-progress/")
	report := "POST /weir-progress/" + token
	api.send(report, "frame 1", "Content-Type: text/plain").check(t, 204)

	// A callback that waits for its retry, and one that becomes a call of a missing function.
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		api.validateCallback(r)
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer receiver.Close()
	for _, url := range []string{receiver.URL, p.URL + "/async-function/missing"} {
		id := api.submit(storage.StateFailed, "echo?status=400&size=200", "X-Callback-Url: "+url)
		p.waitCall(id, "has tried its callback", func(c storage.Call) bool { return c.Callback != nil && c.Callback.Attempts > 0 })
		api.send("GET /async-call/"+id, "").check(t, 200, `"callback":`, `"cut":true`)
	}

	for _, step := range []struct {
		request string
		status  int
		text    string
	}{
		{"GET /system/async-calls?function=echo&limit=1", 200, `"next":`},
		{"GET /system/async-calls?function=once", 200, `"calls":[`},
		{"GET /system/async-calls", 400, ""},
		{"GET /system/async-calls/" + queued, 200, `"body":`},
		{"GET /system/async-results?function=echo", 200, `"calls":[]`},
		{"GET /system/async-results?function=echo&after=0&callIdPrefix=job-", 200, `"delayed":`},
		{"GET /system/async-backlog?function=echo", 200, ""},
		{"GET /system/async-store", 200, "missing-function"},
		{"GET /system/dead-letters?limit=3", 200, `"callbackUrl":`},
		{"GET /system/dead-letters?function=paused", 200, `"deadLetters":[]`},
		{"GET /system/dead-letters?limit=1001", 400, ""},
		{"GET /system/dead-letters/" + failed, 200, `"header":`},
		{"POST /system/dead-letters/" + failed, 202, ""},
		{"DELETE /system/dead-letters/" + dead, 204, ""},
		{"DELETE /system/dead-letters/" + dead, 404, ""},
		{"POST /system/dead-letters?function=echo&limit=1", 200, `"resent":1`},
		{"DELETE /system/dead-letters?function=echo&through=1000", 200, ""},
		{"DELETE /async-call/" + running, 200, "cancelled"},
		{"DELETE /async-call/" + succeeded, 409, ""},
		{"DELETE /async-function/" + queued, 200, "cancelled"},
		{"DELETE /async-function/paused", 202, ""},
		{"DELETE /system/async-calls?function=paused&through=1000", 200, `"canceled":1`},
		{"GET /async-call/" + reporting, 200, `"text":"frame 1"`},
		{"DELETE /async-call/" + reporting, 200, "cancelled"},
		{"POST /weir-progress/unknown", 404, ""},
		{"GET /async-call/unknown", 404, ""},
		{"POST /async-function/missing", 404, ""},
		{"POST /async-function/locked", 401, ""},
	} {
		api.send(step.request, "").check(t, step.status, step.text)
	}
	api.send("POST /async-function/echo", strings.Repeat("x", 1025)).check(t, 413)
	api.send("POST /async-function/echo", "", "Idempotency-Key: two words").check(t, 400)
	api.send("POST /async-function/echo", "", "Idempotency-Key: one").check(t, 422)
	api.send("GET /system/async-store", "", "Authorization: none").check(t, 401)
	api.send("POST /system/dead-letters", "", "Sec-Fetch-Site: cross-site").check(t, 403)

	api.weir = startLocal(t, "functions:\n"+loggingFunction(t, "echo", requests, nil, nil)) // it has no store
	api.send("POST /async-function/echo", "").check(t, 503)

	for pattern := range api.routes {
		if !api.succeeded[pattern] {
			t.Errorf("this test lacks a successful request for %s", pattern)
		}
	}
}

// openAPIClient sends requests to weir, and fails the test if an exchange does not match openapi.yaml.
type openAPIClient struct {
	t    *testing.T
	weir *program
	doc  *openapi3.T
	// mux finds the pattern of a request, such as "GET /async-call/{id}". It is the key of the maps.
	mux       http.ServeMux
	routes    map[string]*routers.Route
	succeeded map[string]bool
}

func newOpenAPIClient(t *testing.T, weir *program) *openAPIClient {
	c := &openAPIClient{t: t, weir: weir, doc: openapitest.Load(t), routes: map[string]*routers.Route{}, succeeded: map[string]bool{}}
	for template, item := range c.doc.Paths.Map() {
		for method, operation := range item.Operations() {
			c.routes[method+" "+template] = &routers.Route{Spec: c.doc, PathItem: item, Operation: operation}
			c.mux.Handle(method+" "+template, http.NotFoundHandler())
		}
	}
	return c
}

// submit queues a call, validates it once it is in the given state, and returns its ID.
func (c *openAPIClient) submit(state storage.State, target string, headers ...string) string {
	c.t.Helper()
	r := c.send("POST /async-function/"+target, "input", headers...)
	r.check(c.t, http.StatusAccepted)
	id := path.Base(r.Header.Get("Location"))
	c.weir.waitCall(id, "is "+string(state), func(call storage.Call) bool { return call.State == state })
	c.send("GET /async-call/"+id, "").check(c.t, http.StatusOK)
	return id
}

var openAPIOptions = &openapi3filter.Options{IncludeResponseStatus: true, ExcludeRequestBody: true, AuthenticationFunc: openapi3filter.NoopAuthenticationFunc}

// send validates the response to a request such as "GET /path", and also the request if weir has accepted it.
func (c *openAPIClient) send(request, body string, headers ...string) result {
	c.t.Helper()
	method, target, _ := strings.Cut(request, " ")
	r := c.weir.request(method, target, body, headers...)
	sent := r.Request.Clone(c.t.Context())
	c.mux.ServeHTTP(httptest.NewRecorder(), sent) // sets the pattern and the path values
	route := c.routes[sent.Pattern]
	if route == nil {
		c.t.Fatalf("openapi.yaml has no operation for %s", request)
	}
	input := &openapi3filter.RequestValidationInput{Request: sent, Route: route, Options: openAPIOptions, PathParams: map[string]string{}}
	for _, parameter := range slices.Concat(route.PathItem.Parameters, route.Operation.Parameters) {
		input.PathParams[parameter.Value.Name] = sent.PathValue(parameter.Value.Name)
	}
	err := openapi3filter.ValidateResponse(c.t.Context(), &openapi3filter.ResponseValidationInput{
		RequestValidationInput: input, Status: r.StatusCode, Header: r.Header, Body: io.NopCloser(strings.NewReader(r.text)), Options: openAPIOptions,
	})
	if err == nil && r.StatusCode < 300 {
		c.succeeded[sent.Pattern] = true
		err = openapi3filter.ValidateRequest(c.t.Context(), input)
	}
	if err != nil {
		c.t.Errorf("%s: %d %s: %v", request, r.StatusCode, r.text, err)
	}
	return r
}

func (c *openAPIClient) validateCallback(r *http.Request) {
	item := c.doc.Components.Callbacks["Result"].Value.Value("{$request.header.X-Callback-Url}")
	route := &routers.Route{Spec: c.doc, PathItem: item, Operation: item.Post}
	if err := openapi3filter.ValidateRequest(context.Background(), &openapi3filter.RequestValidationInput{Request: r, Route: route, Options: openAPIOptions}); err != nil {
		c.t.Errorf("callback: %v", err)
	}
	for name := range r.Header {
		if strings.HasPrefix(name, "X-Weir-") && item.Post.Parameters.GetByInAndName("header", name) == nil {
			c.t.Errorf("openapi.yaml lacks the callback's header %s", name)
		}
	}
}
