package api

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/openfaas/faas-provider/logs"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/gateway"
	"github.com/weir-run/weir/test/support/fleettest"
)

// testConfig configures an API and its gateway.
type testConfig struct {
	Config
	CORSOrigins  []string
	HoldRequests int
	HoldTime     time.Duration
}

func (c testConfig) start(t testing.TB, p *fleettest.Provider) *API {
	t.Helper()
	g, err := gateway.New(gateway.Config{CORSOrigins: c.CORSOrigins,
		Config: dispatch.Config{Fleet: c.Fleet, Provider: p, Log: c.Log, HoldRequests: c.HoldRequests, HoldTime: c.HoldTime}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = g.Close() })
	c.Scaler = p
	return New(g, c.Config)
}

// newAPI returns an API without functions, whose fleet is synced. It opens no port.
func newAPI(t testing.TB, change func(*testConfig)) (*API, *fleet.Fleet) {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	cfg := testConfig{Config: Config{Fleet: fleet.New(fleet.Config{Log: log}), Log: log, Namespace: "ns"}}
	if change != nil {
		change(&cfg)
	}
	cfg.Fleet.MarkSynced()
	return cfg.start(t, &fleettest.Provider{}), cfg.Fleet
}

// apiFixture is a gateway whose routes are tested without a listener. In the
// namespace fn are the functions echo, with a pod that returns method, path and
// body, and asleep, without a pod. Another echo is in the namespace far.
type apiFixture struct {
	*gateway.Gateway
	fleet    *fleet.Fleet
	provider *fleettest.Provider
	handler  *API
	pod      *httptest.Server // of both echos
}

const (
	apiUser     = "admin"
	apiPassword = "open sesame"
)

func newAPIFixture(t testing.TB, change func(*testConfig)) *apiFixture {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	a := &apiFixture{provider: &fleettest.Provider{}, fleet: fleet.New(fleet.Config{Log: log})}
	a.pod = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s %s %s", r.Method, r.RequestURI, body)
	}))
	t.Cleanup(a.pod.Close)
	a.put(function.Ref{Name: "echo", Namespace: "fn"}, true)
	a.put(function.Ref{Name: "asleep", Namespace: "fn"}, false)
	a.put(function.Ref{Name: "echo", Namespace: "far"}, true)
	a.fleet.MarkSynced()
	cfg := testConfig{CORSOrigins: []string{"*"}, HoldTime: 200 * time.Millisecond, Config: Config{
		Fleet: a.fleet, Log: log, Namespace: "fn",
		User: apiUser, Password: apiPassword, Hosts: []string{"weir"}, Version: "v1.2.3", Commit: "abc", Orchestration: "kubernetes",
	}}
	if change != nil {
		change(&cfg)
	}
	if cfg.Logs == nil && cfg.Deployer == nil {
		cfg.Logs = &fakeDeployer{logs: func(context.Context, logs.Request, func(logs.Message) error) error { return nil }}
	}
	a.handler = cfg.start(t, a.provider)
	a.Gateway = a.handler.gateway
	return a
}

// put adds a function with one pod without fwatchdog, or none.
func (a *apiFixture) put(ref function.Ref, running bool) *fleet.Entry {
	fn := &function.Function{Ref: ref, Kind: function.KindDeployment, Spec: fleettest.DefaultSpec(), Version: "1"}
	if running {
		fn.Replicas = 1
		fn.Pods = []function.Pod{{Name: ref.Name + "-1", UID: ref.String(), Addr: a.pod.Listener.Addr().String(), Ready: true}}
	}
	return fleettest.Put(a.fleet, fn, fleettest.NoWatchdogStatus)
}

// request sends a request from another machine. change may change it, and be nil.
func (a *apiFixture) request(method, target, body string, change func(*http.Request)) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "/", strings.NewReader(body))
	r.RequestURI = target
	if u, err := r.URL.Parse(target); err == nil && strings.HasPrefix(target, "/") && !strings.HasPrefix(target, "//") {
		r.URL = u
	}
	r.Host, r.RemoteAddr = "gateway.example.com", "203.0.113.9:1234"
	if change != nil {
		change(r)
	}
	rec := httptest.NewRecorder()
	a.handler.ServeHTTP(rec, r)
	return rec
}

func withPassword(r *http.Request) { r.SetBasicAuth(apiUser, apiPassword) }
