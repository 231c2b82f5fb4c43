// Package dashboard serves the web page for operators. It needs its own port: pages of functions have the
// origin of the gateway, and could use a login that the browser has stored for it.
package dashboard

import (
	"cmp"
	"compress/gzip"
	"context"
	"embed"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/command/api"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

//go:embed static
var staticFiles embed.FS

// Config has the sources of the dashboard. All are required.
type Config struct {
	API *api.API
	// Ready is Gateway.Ready.
	Ready func() bool
	// Activities is Autoscaler.Activities.
	Activities func(ctx context.Context, details string) (map[string]autoscaler.Activity, error)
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
	// StoreProblems are those of api.API, and its MemoryNotice.
	StoreProblems []string      `json:"storeProblems,omitempty"`
	Functions     []functionRow `json:"functions"`
}

type functionRow struct {
	Name     string `json:"name"` // NAME.NAMESPACE
	Replicas int    `json:"replicas"`
	Ready    int    `json:"ready"`
	Max      int    `json:"max"`
	// Fixed: weir cannot scale the function.
	Fixed bool `json:"fixed,omitempty"`
	// Problem is why pods do not start, or else a recent OOM kill, or else the ReplicaProblem.
	Problem string `json:"problem,omitempty"`
	// Trouble is empty for a healthy function; see troubleOf.
	Trouble   string                `json:"trouble,omitempty"`
	Memory    function.MemoryStatus `json:"memory,omitzero"`
	Async     api.AsyncStatus       `json:"async,omitzero"`
	AsyncRows []api.Row             `json:"asyncRows,omitempty"`
	AsyncHint string                `json:"asyncHint,omitempty"`
	// Activity is nil if it is unknown.
	*autoscaler.Activity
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
	activities, err := cfg.Activities(r.Context(), r.URL.Query().Get("details"))
	if !cfg.Ready() {
		o.Warning = "weir has not read the list of functions yet. See its log if this persists."
	} else if err != nil {
		o.Warning = "Load and scaling decisions are unknown: " + err.Error()
	}
	for e := range cfg.API.FunctionsIn(scope) {
		fn := e.Function()
		row := functionRow{Name: fn.Ref.String(), Replicas: fn.Replicas, Ready: e.StartedPodCount(), Max: fn.Spec.Max, Fixed: fn.Fixed,
			Problem: e.NotStartedReason(), Memory: fn.Memory, Async: cfg.API.AsyncStatus(fn.Ref)}
		row.AsyncRows, row.AsyncHint = row.Async.Rows(row.Name), row.Async.Hint()
		if row.Problem == "" && fn.OOMKill.IsRecent(time.Now()) {
			row.Problem = fn.OOMKill.String()
		}
		if activity, known := activities[row.Name]; known {
			row.Activity, row.Problem = &activity, cmp.Or(row.Problem, activity.ReplicaProblem)
		}
		row.Trouble = troubleOf(&row, fn, e.NotStartedReason(), time.Now())
		o.Functions = append(o.Functions, row)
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
