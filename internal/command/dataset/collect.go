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
)

const (
	// The pause at the end of the feed doubles from minPollInterval to maxPollInterval while no result arrives.
	minPollInterval = 50 * time.Millisecond
	maxPollInterval = 400 * time.Millisecond
	// missingResultLookupInterval is after how long without a result calls are looked up by their IDs.
	missingResultLookupInterval = 30 * time.Second
	// maxUnfinishedPerLookup is after how many calls that have not ended such a search stops. The run must wait for these anyway.
	maxUnfinishedPerLookup = 20
)

// resultCollector writes the results of a Run.
type resultCollector struct {
	*Run
	// searchAt is when the next search is due.
	searchAt time.Time
}

// followResults returns when the whole input has its results.
func (c *resultCollector) followResults(ctx context.Context) error {
	for pause := minPollInterval; ; pause = min(2*pause, maxPollInterval) {
		before := c.Progress().Done
		if err := c.readNewResults(ctx); err != nil {
			return err
		}
		if time.Now().After(c.searchAt) {
			if err := c.lookUpMissingResults(ctx); err != nil {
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
		for i := range page.Calls {
			if line, err := strconv.ParseUint(strings.TrimPrefix(page.Calls[i].CallID, c.callIDPrefix()), 10, 31); err == nil && line > 0 {
				if err := c.writeResult(resultOf(int(line), &page.Calls[i])); err != nil {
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

// lookUpMissingResults looks up the oldest calls without a result. The feed lacks those whose results have expired.
func (c *resultCollector) lookUpMissingResults(ctx context.Context) error {
	var failure error
	open := 0
	err := c.journal.scan(func(a acceptedCall) bool {
		if c.hasResult(a.line) {
			return true
		}
		var call queue.Call
		failure = c.link.retry(ctx, func(weir *client.Client) (err error) {
			call, err = weir.Call(ctx, a.id)
			return err
		})
		switch {
		case client.HasStatus(failure, http.StatusNotFound):
			failure = c.writeResult(Result{Line: a.line, ID: a.id, State: statusExpired, Reason: "weir does not have the call any more; it has probably run"})
		case failure == nil && call.State.Ended():
			failure = c.writeResult(resultOf(a.line, &call))
		default:
			open++
		}
		return failure == nil && open < maxUnfinishedPerLookup
	}, func(uint64) {})
	return cmp.Or(failure, err)
}

func (c *resultCollector) hasResult(line int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ledger.at(line).done
}
