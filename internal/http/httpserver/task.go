package httpserver

import (
	"net/http"

	"github.com/weir-run/weir/internal/http/socket"
)

// TaskOf returns the task that has called the handler for w, or nil if that is an ordinary goroutine.
func TaskOf(w http.ResponseWriter) *socket.Task {
	if r := unwrapResponse(w); r != nil {
		return r.conn.socket.Task()
	}
	return nil
}

// MarkBlocking tells the Server that the handler may wait for something other than its client, or compute for long. That
// would delay other requests. A call of Done on the context of the request does the same.
func MarkBlocking(w http.ResponseWriter) { TaskOf(w).MarkBlocking() }
