package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/openfaas/faas-provider/logs"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/gateway"
)

// maxLogStreams limits the responses with logs that are written at once.
const maxLogStreams = 64

// errLogsDraining ends a log that would otherwise continue.
var errLogsDraining = errors.New("weir is shutting down; repeat the request")

// errLogsNotOwned ends an owner's log, which would otherwise continue with the next function of that name.
var errLogsNotOwned = fmt.Errorf("%w: it was deleted, or no longer lists this key", function.ErrNotFound)

// logErrorMessage is the last message of a log that an error ends. Its text is for clients that do not know the field.
type logErrorMessage struct {
	Error string `json:"error"`
	logs.Message
}

// showLogs writes the log lines of a function as JSON, one a line.
func (a *API) showLogs(w http.ResponseWriter, r *request) {
	query, err := parseLogsQuery(r.URL.Query())
	if err != nil {
		gateway.WriteText(w, http.StatusBadRequest, err.Error())
		return
	}
	r.name = query.Name
	if a.resolveFunctionOrWriteError(w, r, a.requestNamespace(r, "")) != 0 {
		return
	}
	if !a.logSlots.acquire(w) {
		return
	}
	defer a.logSlots.release()
	w.Header().Set("Content-Type", contract.LogContentType)
	w.Header().Set("Cache-Control", "no-store")
	if r.Method == http.MethodHead {
		return
	}
	ref := r.entry.Function().Ref
	query.Name, query.Namespace = ref.Name, ref.Namespace
	to := newEventWriter(w)
	defer to.clearDeadline()
	isAllowed := func() bool { return r.scope.reaches(a.cfg.Fleet.Get(ref)) }
	started, err := a.copyLogs(r.Context(), to, query, isAllowed)
	switch {
	case err == nil || r.Context().Err() != nil:
	case started:
		_ = to.sendJSON(logErrorMessage{err.Error(), logs.Message{Name: ref.Name, Namespace: ref.Namespace, Timestamp: time.Now(), Text: "weir: the log ends here: " + err.Error()}})
	default:
		writeProviderError(w, err)
	}
}

// parseLogsQuery returns the request that the query of a URL describes.
func parseLogsQuery(q url.Values) (r logs.Request, err error) {
	r.Name, r.Instance = q.Get("name"), q.Get("instance")
	if text := q.Get("since"); text != "" {
		since, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return r, fmt.Errorf("since=%.64q: expected a time such as 2026-05-04T03:02:01Z", text)
		}
		r.Since = &since
	}
	if text := q.Get("tail"); text != "" {
		r.Tail, err = strconv.Atoi(text)
		if err != nil {
			return r, fmt.Errorf("tail=%.64q: expected a number of lines", text)
		}
	}
	if text := q.Get("follow"); text != "" {
		r.Follow, err = strconv.ParseBool(text)
		if err != nil {
			return r, fmt.Errorf("follow=%.64q: expected true or false", text)
		}
	}
	return r, nil
}

// copyLogs writes log lines until their end, until the gateway drains or closes, or until isAllowed
// returns false. started reports whether the response has started. Without log lines it writes empty lines, which clients
// ignore, to keep the connection alive.
func (a *API) copyLogs(ctx context.Context, to eventWriter, query logs.Request, isAllowed func() bool) (started bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer context.AfterFunc(a.closed, cancel)()
	messages, result := a.readLogs(ctx, query)
	defer func() {
		cancel()
		for range messages { // until readLogs has ended
		}
	}()
	ticker := time.NewTicker(drainCheckInterval)
	defer ticker.Stop()
	last := time.Now()
	for {
		select {
		case m, ok := <-messages:
			if !ok {
				return started, <-result
			}
			if !isAllowed() {
				return started, errLogsNotOwned
			}
			err = to.sendJSON(m)
		case <-ticker.C:
			if !isAllowed() {
				return started, errLogsNotOwned
			}
			if query.Follow && a.gateway.Draining() {
				return started, errLogsDraining
			}
			if time.Since(last) < keepAliveInterval {
				continue
			}
			err = to.send([]byte("\n"))
		}
		started, last = true, time.Now()
		if err != nil {
			return started, err
		}
	}
}

// readLogs returns the log lines, and the error that follows them.
func (a *API) readLogs(ctx context.Context, query logs.Request) (<-chan logs.Message, <-chan error) {
	messages, result := make(chan logs.Message), make(chan error, 1)
	go func() {
		defer close(messages)
		result <- a.cfg.Logs.Logs(ctx, query, fleet.SendLogsTo(ctx, messages))
	}()
	return messages, result
}

// sendJSON sends a value as one line.
func (ew eventWriter) sendJSON(v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return ew.send(append(text, '\n'))
}
