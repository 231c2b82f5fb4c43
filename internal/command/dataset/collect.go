package dataset

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// The pause at the end of the feed doubles from minPollInterval to maxPollInterval while no result arrives.
	minPollInterval = 50 * time.Millisecond
	maxPollInterval = 400 * time.Millisecond
	// missingResultLookupInterval is after how long without a result calls are looked up by their IDs.
	missingResultLookupInterval = 30 * time.Second
	// maxUnfinishedPerLookup is after how many calls that have not ended such a search stops. The run must wait for these anyway.
	maxUnfinishedPerLookup = 20
	// maxUnfinishedBeforeRetry is higher, because what that search misses would need another run.
	maxUnfinishedBeforeRetry = 5000
)

// resultCollector writes the results of a Run.
type resultCollector struct {
	*Run
	// searchAt is when the next search is due.
	searchAt time.Time
	// searchFrom is the offset in the journal before which all calls have their results.
	searchFrom int64
}

// followResults returns when the whole input has its results.
func (c *resultCollector) followResults(ctx context.Context) error {
	for pause := minPollInterval; ; pause = min(2*pause, maxPollInterval) {
		before := c.Progress().Done
		if err := c.readNewResults(ctx); err != nil {
			return err
		}
		if time.Now().After(c.searchAt) {
			if err := c.lookUpMissingResults(ctx, maxUnfinishedPerLookup); err != nil {
				return err
			}
			c.searchAt = time.Now().Add(missingResultLookupInterval)
		}
		if c.isComplete() {
			return nil
		}
		if c.Progress().Done > before {
			pause, c.searchAt = minPollInterval, time.Now().Add(missingResultLookupInterval)
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

func (c *resultCollector) isComplete() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.submitted && c.ledger.pending == 0
}

// readNewResults reads the feed to its end. The first call of a new run only finds that end.
func (c *resultCollector) readNewResults(ctx context.Context) error {
	for {
		var page queue.ResultPage
		err := c.link.retry(ctx, func(weir *client.Client) (err error) {
			if c.journal.hasPosition {
				page, err = weir.Results(ctx, c.Function, c.callIDPrefix(), c.journal.position)
			} else {
				page.Next, err = weir.LastResultPosition(ctx, c.Function)
			}
			return err
		})
		if err != nil {
			return err
		}
		for _, call := range append(page.Delayed, page.Calls...) {
			if line, err := strconv.ParseUint(strings.TrimPrefix(call.CallID, c.callIDPrefix()), 10, 31); err == nil && line > 0 {
				if err := c.observe(int(line), &call); err != nil {
					return err
				}
			}
		}
		if err := c.advancePosition(page); err != nil || !page.More {
			return err
		}
	}
}

// advancePosition moves the position to the end of page. The journal grows only if the run does, because a later run may as well
// read other calls' results again.
func (c *resultCollector) advancePosition(page queue.ResultPage) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.journal.hasPosition && len(page.Calls) == 0 {
		c.journal.position = page.Next
		return nil
	}
	return c.journal.addResultPosition(page.Next)
}

// observe takes the state of a call that has the line's number in its X-Call-Id.
func (r *Run) observe(line int, call *storage.Call) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.adoptResentCall(line, call); err != nil {
		return err
	}
	switch e, result := r.ledger.at(line), resultOf(line, call); {
	case e.call == 0:
		e.seenEarly = true
		r.noteFirstRetry(line, call)
	case !r.ledger.awaits(line, call.ID):
	case call.State.Ended():
		return r.writeResult(result)
	case call.Reason == queue.ReasonDeadLettersFull:
		r.noteOnce("line %d: %s", line, call.Reason)
		result.State, result.Response = string(storage.StateFailed), nil
		return r.writeResult(result)
	case call.Attempts > 0:
		r.ledger.recordRetrying(line)
		r.noteFirstRetry(line, call)
	case call.Reason != "":
		r.noteOnce("line %d waits: %s", line, call.Reason)
	}
	return nil
}

// noteFirstRetry says why a call waits for a retry. Only the feed has the result of such a call.
func (r *Run) noteFirstRetry(line int, call *storage.Call) {
	if result := resultOf(line, call); call.Result != nil && !call.State.Ended() && call.Reason != queue.ReasonDeadLettersFull {
		r.noteOnce("line %d is the first that waits for a retry: %s", line, result.explain())
	}
}

// lookUp asks for one call by its ID.
func (r *Run) lookUp(ctx context.Context, a acceptedCall) error {
	var call storage.Call
	err := r.link.retry(ctx, func(weir *client.Client) (err error) {
		call, err = weir.Call(ctx, a.id)
		if err == nil && call.State.Ended() && call.State != storage.StateSucceeded {
			if request, _ := weir.CallRequest(ctx, a.id); request != nil { // the public route lacks it
				call.Stderr = request.Stderr
			}
		}
		return err
	})
	if client.HasStatus(err, http.StatusNotFound) {
		return r.locked(func() error {
			return r.writeResult(Result{Line: a.line, ID: a.id, State: statusExpired, Reason: "weir does not have the call any more; it has probably run"})
		})
	} else if err != nil {
		return err
	}
	return r.observe(a.line, &call)
}

// lookUpMissingResults looks up the oldest calls without a result. The feed lacks those whose results have expired.
func (c *resultCollector) lookUpMissingResults(ctx context.Context, maxUnfinished int) error {
	var failure error
	unfinished := 0
	err := eachLine(c.journal.file, c.searchFrom, func(text []byte, offset int64) bool {
		if unfinished == 0 {
			c.searchFrom = offset
		}
		if a, ok := parseAccepted(text); ok && c.awaits(a) {
			failure = c.lookUp(ctx, a)
			if c.awaits(a) {
				unfinished++
			}
		}
		return failure == nil && unfinished < maxUnfinished
	})
	return cmp.Or(failure, err)
}

func (c *resultCollector) awaits(a acceptedCall) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ledger.awaits(a.line, a.id)
}
