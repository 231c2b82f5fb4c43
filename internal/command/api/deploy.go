package api

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/openfaas/faas-provider/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/gateway"
)

const (
	// maxDeployBody limits the description of a function or secret. Kubernetes limits a secret
	// to 1 MiB, but faas-cli sends it in two encodings.
	maxDeployBody = 8 << 20
	// fleetUpdateTimeout limits how long a response waits until the fleet has the change.
	fleetUpdateTimeout = 5 * time.Second
)

// withDeployer returns a handler that calls handle if there is a Deployer. Otherwise it writes
// instead, which says what to do without one.
func withDeployer(handle handlerFunc, instead string) handlerFunc {
	return func(a *API, w http.ResponseWriter, r *request) {
		if a.cfg.Deployer == nil {
			gateway.WriteText(w, http.StatusNotImplemented, instead)
			return
		}
		handle(a, w, r)
	}
}

// deployFunction creates (POST) or updates (PUT) a function. faas-cli tries PUT first, and POST
// after a 404.
func (a *API) deployFunction(w http.ResponseWriter, r *request) {
	var d types.FunctionDeployment
	if !readJSON(w, r, maxDeployBody, &d, `{"service":"NAME","image":"IMAGE"}`) {
		return
	}
	ref, err := function.ParseRef(d.Service, a.requestNamespace(r, d.Namespace))
	if err != nil {
		gateway.WriteText(w, http.StatusBadRequest, err.Error())
		return
	}
	if a.own[ref] || ref.Namespace == a.cfg.Namespace && a.own[function.Ref{Name: ref.Name}] {
		gateway.WriteText(w, http.StatusBadRequest, ref.String()+" is a host name of weir itself, which cannot lead to a function; choose another name")
		return
	}
	d.Service, d.Namespace = ref.Name, ref.Namespace
	ctx, warnings := function.CollectWarnings(r.Context())
	if d.Annotations != nil {
		delete(*d.Annotations, notStartedAnnotation) // from an earlier response
		for _, warning := range function.AnnotationWarnings(*d.Annotations) {
			warnings.Add(warning.Text)
		}
	}
	if err := a.cfg.Deployer.Deploy(ctx, &d, r.Method == http.MethodPut); err != nil {
		writeProviderError(w, err)
		return
	}
	a.logChange(r, "function", ref.String())
	a.awaitFleetUpdate(r.Context(), func() bool { return a.cfg.Fleet.Get(ref) != nil })
	if all := warnings.All(); len(all) > 0 {
		gateway.WriteText(w, http.StatusAccepted, "Warning: "+strings.Join(all, "\nWarning: "))
		return
	}
	w.WriteHeader(http.StatusAccepted)
}

func (a *API) deleteFunction(w http.ResponseWriter, r *request) {
	var d types.DeleteFunctionRequest
	if !readJSON(w, r, maxDeployBody, &d, `{"functionName":"NAME"}`) {
		return
	}
	ref, err := function.ParseRef(d.FunctionName, a.requestNamespace(r, d.Namespace))
	if err != nil {
		gateway.WriteText(w, http.StatusBadRequest, err.Error())
		return
	}
	if err := a.cfg.Deployer.Remove(r.Context(), ref); err != nil {
		writeProviderError(w, err)
		return
	}
	a.logChange(r, "function", ref.String())
	a.awaitFleetUpdate(r.Context(), func() bool { return a.cfg.Fleet.Get(ref) == nil })
	w.WriteHeader(http.StatusAccepted)
}

// awaitFleetUpdate waits until the fleet has a change, so that the client's next request does not get
// an outdated response, such as 404 for a new function.
func (a *API) awaitFleetUpdate(ctx context.Context, hasChange func() bool) {
	ctx, cancel := context.WithTimeout(ctx, fleetUpdateTimeout)
	defer cancel()
	for {
		changed := a.cfg.Fleet.Changed()
		if hasChange() {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (a *API) listSecrets(w http.ResponseWriter, r *request) {
	namespace := a.requestNamespace(r, "")
	if !checkNamespace(w, namespace) {
		return
	}
	secrets, err := a.cfg.Deployer.Secrets(r.Context(), namespace)
	if err != nil {
		writeProviderError(w, err)
		return
	}
	names := make([]types.Secret, len(secrets)) // without values
	for i, s := range secrets {
		names[i] = types.Secret{Name: s.Name, Namespace: s.Namespace}
	}
	writeJSON(w, names)
}

// changeSecret creates (POST), updates (PUT) or deletes (DELETE) a secret. Responses and logs never
// contain its value.
func (a *API) changeSecret(w http.ResponseWriter, r *request) {
	var s types.Secret
	if !readJSON(w, r, maxDeployBody, &s, `{"name":"NAME","value":"VALUE"}`) {
		return
	}
	s.Namespace = a.requestNamespace(r, s.Namespace)
	if !checkNamespace(w, s.Namespace) {
		return
	}
	var err error
	if r.Method == http.MethodDelete {
		err = a.cfg.Deployer.RemoveSecret(r.Context(), s.Namespace, s.Name)
	} else {
		err = a.cfg.Deployer.SaveSecret(r.Context(), &s, r.Method == http.MethodPut)
	}
	if err != nil {
		writeProviderError(w, err)
		return
	}
	a.logChange(r, "secret", s.Name+"."+s.Namespace)
	w.WriteHeader(http.StatusAccepted)
}

// changeVerbs are the methods that change functions and secrets.
var changeVerbs = map[string]string{http.MethodPost: "created", http.MethodPut: "updated", http.MethodDelete: "deleted"}

func (a *API) logChange(r *request, kind, name string) {
	a.cfg.Log.Info(kind+" "+changeVerbs[r.Method]+" by request", slog.String(kind, name), slog.String("client", r.RemoteAddr))
}
