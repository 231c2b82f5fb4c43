package httpserver

import (
	"net/http"

	"github.com/weir-run/weir/internal/http/socket"
)

// Task returns the task that has called the handler for w, or nil if that is an ordinary goroutine.
func Task(w http.ResponseWriter) *socket.Task {
	if r := unwrap(w); r != nil {
		return r.conn.socket.Task()
	}
	return nil
}

// WillBlock tells the Server that the handler may wait for something other than its client, or compute for long. That
// would delay other requests. A call of Done on the context of the request does the same.
func WillBlock(w http.ResponseWriter) { Task(w).WillBlock() }
