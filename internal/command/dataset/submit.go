package dataset

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"strconv"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/command/client"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// maxInFlightBytes limits the records that are on their way, except that one is always allowed.
	maxInFlightBytes = 8 << 20
	// maxPendingRecords limits the records without a result. With the chart's memory, weir keeps more, so it deletes none before it is collected.
	maxPendingRecords = 200_000
)

// ReservedHeaders are set for each call, so Config.Header must not have them.
var ReservedHeaders = []string{contract.HeaderCallID, client.HeaderIdempotencyKey, storage.HeaderDataset}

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
	check := inputCheck{ledger: &r.ledger}
	err := eachRecord(r.Input, r.Format, &r.input, r.noteOnce, func(rec record) error {
		noteDoubts(rec, "", r.noteOnce)
		if isNew, err := r.recordInput(&check, rec); err != nil || !isNew {
			return err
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
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	if err != nil {
		return err
	}
	return r.locked(check.end)
}

func (r *Run) pendingCount() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ledger.pending
}

// recordInput enters a record into the ledger, and reports whether it must be sent.
func (r *Run) recordInput(check *inputCheck, rec record) (isNew bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := check.next(rec); err != nil || !r.ledger.recordInput(rec) {
		return false, err
	}
	err = r.journal.addFormat(r.Format, &r.input)
	if err == nil && r.WithInput {
		err = r.journal.addInput(rec.line, copyOf(rec))
	}
	return true, err
}

func (r *Run) submit(ctx context.Context, rec record) error {
	reject := func(status int, reason string) error {
		return r.locked(func() error {
			return r.writeResult(Result{Line: rec.line, State: statusRejected, Status: status, Reason: reason})
		})
	}
	if rec.tooLong {
		return reject(0, fmt.Sprintf("it has more than %d bytes, which no WEIR_ASYNC_MAX_BODY allows", maxLineSize))
	}
	header, call := r.headerFor(rec), acceptedCall{line: rec.line, checksum: rec.checksum()}
	err := r.link.retry(ctx, func(weir *client.Client) (err error) {
		// A request that Ctrl-C has ended may have been accepted, and the journal would not know.
		call.id, err = weir.Submit(context.WithoutCancel(ctx), r.Function, r.Path, header, rec.body)
		return err
	})
	if client.HasStatus(err, http.StatusRequestEntityTooLarge) {
		return reject(http.StatusRequestEntityTooLarge, err.Error())
	} else if err != nil {
		return err
	}
	seenEarly := false
	err = r.locked(func() error {
		seenEarly = r.ledger.at(rec.line).seenEarly
		if err := r.recordAccepted(call); err != nil || !r.NoWait || r.ResultsFile != "" {
			return err
		}
		queued := Result{Line: rec.line, ID: call.id, State: string(storage.StateQueued)}
		if r.WithInput {
			queued.InputCopy = copyOf(rec)
		}
		return r.Encode(r.Output, queued)
	})
	if err == nil && seenEarly {
		err = r.lookUp(ctx, call)
	}
	return err
}

// recordAccepted needs mu.
func (r *Run) recordAccepted(c acceptedCall) error {
	r.ledger.recordAccepted(c)
	return r.journal.addAccepted(c)
}

func (r *Run) headerFor(rec record) http.Header {
	header := http.Header{"Content-Type": {"text/plain; charset=utf-8"}, storage.HeaderDataset: {"true"}}
	if rec.isJSON() {
		header["Content-Type"] = []string{"application/json"}
	}
	maps.Copy(header, r.Header)
	key := fmt.Sprintf("%s-%d-%x", r.journal.Secret, rec.line, rec.checksum())
	r.mu.Lock()
	defer r.mu.Unlock()
	if round := r.ledger.at(rec.line).round; round > 0 {
		key += fmt.Sprint("-", round)
	}
	header[contract.HeaderCallID], header[client.HeaderIdempotencyKey] = []string{r.callIDPrefix() + strconv.Itoa(rec.line)}, []string{key}
	return header
}

func (r *Run) callIDPrefix() string { return r.journal.Run + "-" }
