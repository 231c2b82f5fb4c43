package api

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// readiness is the state of a function for clients of SlimFaas.
type readiness struct {
	Ready     int `json:"NumberReady"`
	Requested int `json:"numberRequested"`
	// Reason is why no pod has started, as reported by the provider.
	Reason string `json:"reason,omitempty"`
}

// functionReadiness is SlimFaas's status of a function. The case of
// one name differs between its versions, so both forms are written.
type functionReadiness struct {
	readiness
	RequestedUpper int    `json:"NumberRequested"`
	PodType        string `json:"PodType"`
	Visibility     string `json:"Visibility"`
	// Name has a namespace unless that is the default.
	Name string `json:"Name"`
}

func readinessOf(e *fleet.Entry) readiness {
	r := readiness{Ready: e.StartedPodCount(), Requested: e.Function().Replicas}
	if r.Ready < r.Requested {
		r.Reason = e.NotStartedReason()
	}
	return r
}

func (a *API) functionReadinessOf(e *fleet.Entry) functionReadiness {
	fn, ready := e.Function(), readinessOf(e)
	name := fn.Name
	if fn.Namespace != a.cfg.Namespace {
		name = fn.Ref.String()
	}
	visibility := "Public"
	if fn.Spec.Access.Visibility.PrivateByDefault {
		visibility = "Private"
	}
	return functionReadiness{readiness: ready, RequestedUpper: ready.Requested, PodType: fn.Kind, Visibility: visibility, Name: name}
}

func (a *API) serveStatus(w http.ResponseWriter, r *request) {
	writeJSON(w, a.functionReadinessOf(r.entry))
}

func (a *API) serveAllStatuses(w http.ResponseWriter, r *request) {
	if !a.isFleetSynced() {
		writeNotSyncedError(w)
		return
	}
	writeJSON(w, a.readinessOfAll(r.scope, a.callerOf(r.Request)))
}

// readinessOfAll returns the state of the functions of a scope that a caller may use, sorted by name.
func (a *API) readinessOfAll(scope Scope, caller function.Caller) []functionReadiness {
	all := make([]functionReadiness, 0, a.cfg.Fleet.Len())
	for e := range a.functionsOf(scope, caller) {
		all = append(all, a.functionReadinessOf(e))
	}
	slices.SortFunc(all, func(a, b functionReadiness) int { return cmp.Compare(a.Name, b.Name) })
	return all
}
