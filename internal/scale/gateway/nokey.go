package gateway

import (
	"net/http"

	dto "github.com/prometheus/client_model/go"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/internal/scale/fleet"
)

var errNoKey = &ErrorResponse{Status: http.StatusUnauthorized, Reason: contract.ErrorNoKey,
	Text: "this function needs one of its keys: send it as a bearer token, in X-Api-Key, or as the password with any user name"}

// RefuseWithoutKey responds to a request that weir/keys does not admit. A preflight cannot have a key, so weir answers it
// for a function with Spec.CORS. With askForPassword, a browser forgets the password that it has, and asks its user.
func (g *Gateway) RefuseWithoutKey(w http.ResponseWriter, r *http.Request, e *fleet.Entry, askForPassword bool) {
	fn := e.Function()
	if fn.Spec.CORS && IsPreflight(r) {
		g.WritePreflight(w, r)
		return
	}
	g.RecordError(fn.Ref, errNoKey)
	if grpccall.IsGRPC(r) {
		errNoKey.setHeaders(w.Header())
		grpccall.WriteTrailersOnly(w, r, errNoKey.Status, errNoKey.Text)
		return
	}
	g.setFunctionCORSHeaders(e, w.Header(), r)
	scheme := "Bearer"
	if askForPassword {
		scheme = "Basic"
	}
	w.Header().Set("WWW-Authenticate", scheme+` realm="`+fn.Ref.String()+`"`)
	WriteError(w, errNoKey)
}

// RefusedWithoutKey returns how many requests to a function this instance has refused for want of a key.
func (g *Gateway) RefusedWithoutKey(ref function.Ref) int64 {
	var m dto.Metric
	_ = g.metrics.errors.WithLabelValues(ref.String(), contract.ErrorNoKey).Write(&m) // a counter cannot fail
	return int64(m.GetCounter().GetValue())
}
