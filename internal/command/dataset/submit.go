package dataset

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/scale/queue"
)

const (
	// maxInFlightBytes limits the records that are on their way, except that one is always allowed.
	maxInFlightBytes = 8 << 20
	// maxPendingRecords limits the records without a result. weir keeps a million results and keys, so it deletes none before it is collected.
	maxPendingRecords = 200_000
)

// ReservedHeaders are set for each call, so Config.Header must not have them.
var ReservedHeaders = []string{contract.HeaderCallID, client.HeaderIdempotencyKey}

// submitAll queues the records that weir has not accepted yet.
func (r *Run) submitAll(ctx context.Context) error {
	senders, ctx := errgroup.WithContext(ctx)
	records, memory := make(chan record), semaphore.NewWeighted(maxInFlightBytes)
	// Nothing waits for this goroutine, because a read from a pipe or a terminal cannot be interrupted.
	readErr := make(chan error, 1)
	go func() {
		defer close(records)
		readErr <- r.readAll(ctx, records, memory)
	}()
	for range client.MaxParallelSubmits {
		senders.Go(func() error {
			for {
				select {
				case <-ctx.Done():
					return ctx.Err()
				case rec, ok := <-records:
					if !ok {
						return nil
					}
					if err := r.submit(ctx, rec); err != nil {
						return err
					}
					memory.Release(rec.semaphoreWeight())
				}
			}
		})
	}
	if err := senders.Wait(); err != nil {
		return err
	}
	if err := <-readErr; err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.submitted, r.total = true, r.ledger.records
	return nil
}

func (r record) semaphoreWeight() int64 { return min(int64(len(r.body)), maxInFlightBytes) }

// readAll sends the new records of the input to a channel.
func (r *Run) readAll(ctx context.Context, to chan<- record, memory *semaphore.Weighted) error {
	for in, last := newRecordReader(r.Input), 0; ; {
		rec, err := in.next()
		if err != nil && err != io.EOF {
			return fmt.Errorf("read the input: %w", err)
		}
		isNew, changed := r.recordInput(last, rec, err == io.EOF)
		if changed != nil || err == io.EOF {
			return changed
		}
		last = rec.line
		if !isNew {
			continue
		}
		for !r.NoWait && r.pendingCount() > maxPendingRecords {
			if err := wait.Sleep(ctx, maxPollInterval); err != nil {
				return err
			}
		}
		if err := memory.Acquire(ctx, rec.semaphoreWeight()); err != nil {
			return err
		}
		select {
		case to <- rec:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (r *Run) pendingCount() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ledger.pending
}

// recordInput enters the record after the line last, or the end of the input, into the ledger.
func (r *Run) recordInput(last int, rec record, end bool) (isNew bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if end {
		return false, r.ledger.checkNoneAcceptedAfter(last)
	}
	if err := r.ledger.checkUnchanged(last, rec); err != nil {
		return false, err
	}
	return r.ledger.recordInput(rec), nil
}

func (r *Run) submit(ctx context.Context, rec record) error {
	if rec.tooLong {
		return r.writeResult(Result{Line: rec.line, State: statusRejected, Reason: fmt.Sprintf("it has more than %d bytes, which no WEIR_ASYNC_MAX_BODY allows", maxLineSize)})
	}
	header := http.Header{"Content-Type": {"text/plain; charset=utf-8"}}
	if (rec.body[0] == '{' || rec.body[0] == '[') && json.Valid(rec.body) {
		header["Content-Type"] = []string{"application/json"}
	}
	for name, values := range r.Header {
		header[name] = values
	}
	header[contract.HeaderCallID] = []string{r.callIDPrefix() + strconv.Itoa(rec.line)}
	header[client.HeaderIdempotencyKey] = []string{fmt.Sprintf("%s-%d-%x", r.journal.Secret, rec.line, rec.checksum())}
	var id string
	err := r.link.retry(ctx, func(weir *client.Client) (err error) {
		// A request that Ctrl-C has ended may have been accepted, and the journal would not know.
		id, err = weir.Submit(context.WithoutCancel(ctx), r.Function, r.Path, header, rec.body)
		return err
	})
	if client.HasStatus(err, http.StatusRequestEntityTooLarge) {
		return r.writeResult(Result{Line: rec.line, State: statusRejected, Status: http.StatusRequestEntityTooLarge, Reason: err.Error()})
	} else if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.journal.addAccepted(acceptedCall{rec.line, rec.checksum(), id}); err != nil || !r.NoWait || r.ResultsFile != "" {
		return err
	}
	return r.Encode(r.Output, Result{Line: rec.line, ID: id, State: string(queue.StateQueued)})
}

func (r *Run) callIDPrefix() string { return r.journal.Run + "-" }
