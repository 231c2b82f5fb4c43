package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/gateway"
)

func writeJSON(w http.ResponseWriter, v any) {
	text, err := json.Marshal(v)
	if err != nil {
		gateway.WriteText(w, http.StatusInternalServerError, "encode the response: "+err.Error())
		return
	}
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	_, _ = w.Write(append(text, '\n'))
}

// readJSON decodes the body into v. If it cannot, it writes an error with an example of the
// expected body, and returns false. The error contains no values, which may be secret.
func readJSON(w http.ResponseWriter, r *request, limit int64, v any, example string) (decoded bool) {
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, limit)).Decode(v)
	var tooLarge *http.MaxBytesError
	var wrongType *json.UnmarshalTypeError
	switch {
	case err == nil:
		return true
	case errors.As(err, &tooLarge):
		gateway.WriteText(w, http.StatusRequestEntityTooLarge, fmt.Sprintf("the body exceeds %d bytes", limit))
	case errors.As(err, &wrongType) && wrongType.Field != "":
		gateway.WriteText(w, http.StatusBadRequest, fmt.Sprintf("%s has the wrong type; expected JSON such as %s", wrongType.Field, example))
	default:
		gateway.WriteText(w, http.StatusBadRequest, "expected JSON such as "+example)
	}
	return false
}

// writeProviderError writes an error of the Provider or Deployer.
func writeProviderError(w http.ResponseWriter, err error) {
	status := http.StatusServiceUnavailable
	switch {
	case errors.Is(err, function.ErrInvalid), errors.Is(err, function.ErrInvalidName):
		status = http.StatusBadRequest
	case errors.Is(err, function.ErrForbidden):
		status = http.StatusForbidden
	case errors.Is(err, function.ErrNotFound):
		status = http.StatusNotFound
	case errors.Is(err, function.ErrNotScalable), errors.Is(err, function.ErrConflict):
		status = http.StatusConflict
	default:
		w.Header().Set("Retry-After", "1")
	}
	gateway.WriteText(w, status, err.Error())
}
