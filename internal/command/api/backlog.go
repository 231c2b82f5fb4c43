package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/gateway"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

var errNoFunctionParameter = errors.New("expected the query parameter function=NAME")

// Backlog is the part of Async that acts on all calls of a function.
type Backlog interface {
	BacklogSnapshot(ctx context.Context, ref function.Ref) (queue.BacklogSnapshot, error)
	CancelAll(ctx context.Context, ref function.Ref, after, through uint64) (queue.CanceledPage, error)
	DeleteDeadLetters(ctx context.Context, ref function.Ref, through uint64) (int, error)
}

// deleteDeadLettersResult is the result of deleting the dead letters of a function.
type deleteDeadLettersResult struct {
	Deleted int `json:"deleted"`
}

func (a *API) showBacklogSnapshot(ctx context.Context, q CallManager, w http.ResponseWriter, r *request) {
	ref, _, err := a.parseFunctionQuery(r)
	if err != nil {
		gateway.WriteText(w, http.StatusBadRequest, err.Error())
		return
	}
	extent, err := q.BacklogSnapshot(ctx, ref)
	a.writeResult(w, extent, err)
}

func (a *API) cancelAll(ctx context.Context, q CallManager, w http.ResponseWriter, r *request) {
	ref, after, through, err := a.parseRangeQuery(r, "lastCall")
	if err != nil {
		gateway.WriteText(w, http.StatusBadRequest, err.Error())
		return
	}
	page, err := q.CancelAll(ctx, ref, after, through)
	if page.Canceled > 0 {
		a.cfg.Log.Info("asynchronous calls canceled", "function", ref.String(), "calls", page.Canceled)
	}
	a.writeResult(w, page, err)
}

func (a *API) deleteDeadLetters(_ context.Context, q CallManager, w http.ResponseWriter, r *request) {
	ref, after, through, err := a.parseRangeQuery(r, "lastDeadLetter")
	if err == nil && after > 0 {
		err = errors.New("after is not supported: dead letters are deleted from the oldest one on")
	}
	if err != nil {
		gateway.WriteText(w, http.StatusBadRequest, err.Error())
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), storage.DeleteAllTimeout)
	defer cancel()
	n, err := q.DeleteDeadLetters(ctx, ref, through)
	if n > 0 {
		a.cfg.Log.Info("dead letters deleted", "function", ref.String(), "calls", n)
	}
	a.writeResult(w, deleteDeadLettersResult{n}, err)
}

// parseFunctionQuery returns the query parameters function, which is required, and after.
func (a *API) parseFunctionQuery(r *request) (ref function.Ref, after uint64, err error) {
	ref, after, _, err = a.parsePage(r)
	if err == nil && ref == (function.Ref{}) {
		err = errNoFunctionParameter
	}
	return ref, after, err
}

// parseRangeQuery also returns through. It is required, so that a repeated request affects no newer calls. field is
// where clients find it.
func (a *API) parseRangeQuery(r *request, field string) (ref function.Ref, after, through uint64, err error) {
	ref, after, err = a.parseFunctionQuery(r)
	if err != nil {
		return ref, 0, 0, err
	}
	text := r.URL.Query().Get("through")
	through, err = strconv.ParseUint(text, 10, 64)
	if err != nil {
		return ref, 0, 0, fmt.Errorf("through=%.32q: expected the value of %s from GET /system/async-backlog?function=NAME", text, field)
	}
	if after > through {
		return ref, 0, 0, errors.New("after is above through: expected the value of next from the previous page")
	}
	return ref, after, through, nil
}
