// Package dashboard serves the web page for operators. It needs its own port: pages of functions have the
// origin of the gateway, and could use a login that the browser has stored for it.
package dashboard

import (
	"compress/gzip"
	"context"
	"embed"
	"encoding/json"
	"io"
	"net/http"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/api"
	"github.com/weir-run/weir/internal/scale/autoscaler/report"
	"github.com/weir-run/weir/internal/scale/fleet"
)

//go:embed static
var staticFiles embed.FS

// Config has the sources of the dashboard. All are required.
type Config struct {
	API *api.API
	// Ready is Gateway.Ready.
	Ready func() bool
	// Activities is Autoscaler.Activities.
	Activities func(ctx context.Context, details string) (map[string]report.Activity, error)
	Version    string
	// Async is true if weir has a store for asynchronous calls.
	Async bool
}

// apiRoutes are the routes of the API that the page uses. None of them returns the content of
// a function.
var apiRoutes = []string{
	"GET /system/function/{name}",
	"POST /system/scale-function/{name}",
	"POST /wake-function/{name}",
	"GET /system/async-calls",
	"DELETE /async-call/{id}",
	"GET /system/dead-letters",
	"POST /system/dead-letters/{id}",
	"DELETE /system/dead-letters/{id}",
}

var responseHeaders = map[string]string{
	"Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
		"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
	"Cross-Origin-Opener-Policy":   "same-origin",
	"Cross-Origin-Resource-Policy": "same-origin",
	"Referrer-Policy":              "no-referrer",
	"X-Content-Type-Options":       "nosniff",
	"Cache-Control":                "no-store",
}

// csrfHeader is sent by the script of the page. For other origins, browsers send such a header only after
// a successful preflight, and the dashboard rejects all preflights.
const csrfHeader = "X-Weir-Dashboard"

// Handler returns the page and its API. Every request needs the password of the gateway, or an owner's key.
func Handler(cfg Config) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) { http.ServeFileFS(w, r, staticFiles, "static/index.html") })
	mux.Handle("GET /static/{file}", http.FileServerFS(staticFiles))
	mux.Handle("GET /overview", requireCSRFHeader(cfg.serveOverview))
	management := requireCSRFHeader(cfg.API.ManagementHandler().ServeHTTP)
	for _, route := range apiRoutes {
		mux.Handle(route, management)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name, value := range responseHeaders {
			w.Header().Set(name, value)
		}
		if _, ok := cfg.API.LogIn(w, r); ok {
			mux.ServeHTTP(w, r)
		}
	})
}

func requireCSRFHeader(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(csrfHeader) == "" {
			http.Error(w, "this path is only for the dashboard's own page; the API is on the port of the gateway", http.StatusForbidden)
			return
		}
		next(w, r)
	}
}

// overview is what the page reads every second.
type overview struct {
	Version string `json:"version"`
	Async   bool   `json:"async"`
	// Owner is true for an owner's key, which cannot scale.
	Owner bool `json:"owner,omitempty"`
	// Warning says why the functions are incomplete.
	Warning string `json:"warning,omitempty"`
	// RejectedStack is api.StackHealth.Rejected.
	RejectedStack string `json:"rejectedStack,omitempty"`
	// StoreProblems are those of api.API, and its MemoryNotice.
	StoreProblems []string      `json:"storeProblems,omitempty"`
	DeadLetters   int           `json:"deadLetters,omitempty"`
	Functions     []functionRow `json:"functions"`
}

type functionRow struct {
	Name     string `json:"name"` // NAME.NAMESPACE
	Replicas int    `json:"replicas"`
	Ready    int    `json:"ready"`
	Max      int    `json:"max"`
	// Fixed: weir cannot scale the function.
	Fixed bool `json:"fixed,omitempty"`
	// Unbuilt: the function does not exist, so the API knows nothing of it.
	Unbuilt   bool                  `json:"unbuilt,omitempty"`
	Health    api.Health            `json:"health,omitzero"`
	Reason    string                `json:"reason,omitempty"` // of Health
	Memory    function.MemoryStatus `json:"memory,omitzero"`
	Async     api.AsyncStatus       `json:"async,omitzero"`
	AsyncRows []api.Row             `json:"asyncRows,omitempty"`
	AsyncHint string                `json:"asyncHint,omitempty"`
	// Activity is nil if it is unknown.
	*report.Activity
}

func (cfg Config) serveOverview(w http.ResponseWriter, r *http.Request) {
	scope, ok := cfg.API.LogIn(w, r)
	if !ok {
		return
	}
	o := overview{Version: cfg.Version, Async: cfg.Async, Owner: scope.IsOwner(), StoreProblems: cfg.API.StoreProblems(scope), Functions: []functionRow{}}
	if notice := cfg.API.MemoryNotice(); notice != "" && !scope.IsOwner() {
		o.StoreProblems = append(o.StoreProblems, notice)
	}
	o.DeadLetters = cfg.API.DeadLetterCount(scope)
	details := r.URL.Query().Get("details")
	activities, err := cfg.Activities(r.Context(), details)
	if !cfg.Ready() {
		o.Warning = "weir has not read the list of functions yet. See its log if this persists."
	} else if err != nil {
		o.Warning = "Load and scaling decisions are unknown: " + err.Error()
	}
	for e := range cfg.API.FunctionsIn(scope) {
		fn := e.Function()
		row := functionRow{Name: fn.Ref.String(), Replicas: fn.Replicas, Ready: e.StartedPodCount(), Max: fn.Spec.Max, Fixed: fn.Fixed,
			Memory: fn.Memory, Async: cfg.API.AsyncStatus(fn.Ref)}
		activity, known := activities[row.Name]
		row.Health = cfg.API.Health(fn, activity.Symptoms, row.Name == details)
		row.Reason = row.Health.Reason()
		if known {
			activity.Symptoms = fleet.Symptoms{} // the page gets the verdict
			row.Activity = &activity
		}
		row.AsyncRows = row.Async.Rows(row.Name)
		row.AsyncHint = row.Async.Hint(row.Health.Trouble)
		o.Functions = append(o.Functions, row)
	}
	stack := cfg.API.StackHealth(scope)
	o.RejectedStack = stack.Rejected
	for _, f := range stack.Unbuilt {
		if f.Name != details {
			f.Health.Output = nil
		}
		o.Functions = append(o.Functions, functionRow{Name: f.Name, Fixed: true, Unbuilt: true, Health: f.Health, Activity: &report.Activity{Summary: f.Summary}})
	}
	w.Header().Set("Content-Type", "application/json")
	out := io.Writer(w)
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		w.Header().Set("Content-Encoding", "gzip")
		compressed := gzip.NewWriter(w)
		defer compressed.Close()
		out = compressed
	}
	_ = json.NewEncoder(out).Encode(o) // fails only if the client disconnected
}
