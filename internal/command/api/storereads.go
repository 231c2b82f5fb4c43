package api

import (
	"context"
	"net/http"

	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/internal/scale/queue"
)

// smallResponseSize is the response that each query of the store reserves as a request, beside the memory for reading.
const smallResponseSize = 64 << 10

// queueHandler is a handler for withQueue.
type queueHandler = func(*API, context.Context, CallManager, http.ResponseWriter, *request)

// withReadMemory returns a handler that calls handle when there is memory to read from the store. Queries wait for that in the
// order of their arrival, for as long as they would wait for the store.
func withReadMemory(extent queue.Read, handle queueHandler) queueHandler {
	return func(a *API, ctx context.Context, q CallManager, w http.ResponseWriter, r *request) {
		own, ok := a.gateway.ReserveLookup(w, r.Request, smallResponseSize)
		if !ok {
			return
		}
		defer own.Release()
		read, err := q.ReserveRead(ctx, extent)
		if err != nil {
			a.writeResult(w, nil, err)
			return
		}
		defer read.Release()
		handle(a, ctx, q, &queryResponse{ResponseWriter: w, read: read}, r)
	}
}

// queryResponse gives the memory for reading back when the response is encoded, so that a slow client holds no more than that.
type queryResponse struct {
	http.ResponseWriter
	read *memory.Reservation
}

func (w *queryResponse) Write(body []byte) (int, error) {
	w.read.Release()
	if len(body) <= smallResponseSize {
		return w.ResponseWriter.Write(body)
	}
	// A query that is too large for the shared account waits until that is empty. So a response stays there only if it fits
	// nowhere else, and then stops further ones.
	size := memory.Size{Heap: int64(cap(body))}
	own := memory.Reservation{Account: w.read.Account.Budget().NewAccount(memory.Read)}
	defer own.Release()
	if !own.TryAdd(size) {
		w.read.Add(size)
	}
	return w.ResponseWriter.Write(body)
}

// Unwrap is for http.ResponseController.
func (w *queryResponse) Unwrap() http.ResponseWriter { return w.ResponseWriter }
