package api

import (
	"encoding/json"
	"net/http"
	"strconv"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// LoadReportHandler serves the gateway's load as JSON to the leader. If the query has the revision
// of an earlier report of this gateway, the response contains only what changed
// since.
func (a *API) LoadReportHandler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			w.Header().Set("Allow", "GET, HEAD")
			http.Error(w, "method not allowed; use GET", http.StatusMethodNotAllowed)
			return
		}
		q := r.URL.Query()
		revision, err := strconv.ParseInt(q.Get(fleet.DemandQuerySince), 10, 64)
		if err != nil {
			revision = 0
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(a.gateway.Dispatchers().ReportChanges(q.Get(fleet.DemandQueryGateway), revision)) // fails only if the client disconnected
	})
}
