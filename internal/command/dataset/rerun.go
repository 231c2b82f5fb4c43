package dataset

import (
	"cmp"
	"context"
	"net/http"

	"golang.org/x/sync/errgroup"

	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// forgetFailures makes the lines without a whole, successful result new again. It may be killed at any step: a dead letter goes
// while the result still has its ID, and the journal makes a result stale before the file loses it.
func (r *Run) forgetFailures(ctx context.Context) error {
	if err := r.deleteDeadLetters(ctx); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.eachResult(func(result *Result, _ []byte) error {
		if r.ledger.at(result.Line).failure == 0 {
			return nil
		}
		return r.beginRound(result.Line)
	})
}

// beginRound needs mu.
func (r *Run) beginRound(line int) error {
	r.hasStaleResults = r.hasStaleResults || r.ledger.at(line).done
	r.ledger.beginRound(line)
	return r.journal.addRound(line)
}

func (r *Run) deleteDeadLetters(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(client.MaxParallelSubmits)
	err := r.eachResult(func(result *Result, _ []byte) error {
		if state := storage.State(result.State); result.ID != "" && (state == storage.StateFailed || state == storage.StateDead) {
			group.Go(func() error {
				err := r.link.retry(ctx, func(weir *client.Client) error {
					if result.Reason == queue.ReasonDeadLettersFull { // it may still be in the queue
						if err := weir.Cancel(ctx, result.ID); !isPermanent(err) {
							return err
						}
					}
					return weir.DeleteDeadLetter(ctx, result.ID)
				})
				if !isPermanent(err) {
					return err
				}
				if !client.HasStatus(err, http.StatusNotFound) {
					r.noteOnce("the dead letters of the failed records stay, so do not retry them: %v", err)
				}
				return nil
			})
		}
		return ctx.Err()
	})
	return cmp.Or(group.Wait(), err)
}

// adoptResentCall makes a call that of its line, if weir calls retry has made it from the line's dead letter. It needs mu.
func (r *Run) adoptResentCall(line int, call *storage.Call) error {
	e := *r.ledger.at(line)
	if call.Resent == "" || e.call != callChecksum(call.Resent) || e.done && (e.failure == 0 || r.results == nil) {
		return nil
	}
	if err := r.beginRound(line); err != nil {
		return err
	}
	return r.recordAccepted(acceptedCall{line, e.checksum, call.ID})
}
