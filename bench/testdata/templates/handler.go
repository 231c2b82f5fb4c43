// Package function is the function of the case templates.
package function

import (
	"io"
	"net/http"
)

// Handle reads the request, and greets.
func Handle(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	_, _ = io.WriteString(w, "hello\n")
}
