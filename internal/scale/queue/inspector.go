package queue

import (
	"context"
	"errors"
	"log/slog"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Inspector answers the questions that need only the store. It changes nothing.
type Inspector struct {
	store *readSizes
	fleet *fleet.Fleet
	log   *slog.Logger
	// resultSize is Config.ResultSize.
	resultSize int64
	// lookups has the memory for ReadOne, and pages that for ReadPage. Pages are slow, so lookups do not wait behind them.
	lookups, pages *memory.Account
}

// loadRecord returns the record of a call, or nil if there is none.
func (in *Inspector) loadRecord(ctx context.Context, id storage.ID) (*storage.Record, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	data, err := in.store.Load(ctx, id)
	if errors.Is(err, storage.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	rec, err := storage.DecodeRecord(data)
	if err != nil && !errors.Is(err, storage.ErrNewerFormat) {
		// Only the number of attempts is lost.
		in.log.Warn("record of an asynchronous call cannot be read", "item", id.Seq, "error", err)
		return nil, nil
	}
	return rec, err
}

// findRecord returns the record of a call. A call leaves the queue after its record was written, so the
// record is read again if the queue does not have the call.
func (in *Inspector) findRecord(ctx context.Context, id storage.ID) (*storage.Record, error) {
	rec, err := in.loadRecord(ctx, id)
	if err != nil || rec != nil && rec.State.Ended() {
		return rec, err
	}
	m, err := in.queuedMessage(ctx, id)
	switch {
	case err != nil:
		return nil, err
	case m != nil && rec != nil:
		return rec, nil
	case m != nil:
		rec = storage.NewRecord(id, m)
		if e := in.fleet.Get(m.Function); e != nil {
			rec.MaxAttempts = max(1, e.Function().Spec.Retry.Attempts)
		}
		return rec, nil
	}
	rec, err = in.loadRecord(ctx, id)
	if err != nil || rec != nil {
		if rec != nil && !rec.State.Ended() {
			rec.Reason = reasonMissing
		}
		return rec, err
	}
	letter, err := in.store.LoadDeadLetter(ctx, id)
	if err != nil {
		return nil, err
	}
	rec, _, err = storage.SplitDeadLetter(letter.Data)
	return rec, err
}

// queuedMessage returns the message of a call in the queue, or nil.
func (in *Inspector) queuedMessage(ctx context.Context, id storage.ID) (*storage.Message, error) {
	it, err := in.store.Get(ctx, id.Seq)
	if errors.Is(err, storage.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if _, ok := storage.RefOf(it.Lane); !ok {
		return nil, nil
	}
	m, err := storage.DecodeItem(it)
	if errors.Is(err, storage.ErrNewerFormat) {
		return nil, err
	}
	if err != nil || m.Nonce != id.Nonce {
		// No client has the ID of an item that cannot be read.
		return nil, nil
	}
	return m, nil
}

// BacklogSnapshot describes what a function has in the store at one moment. Later calls and dead letters have higher numbers.
type BacklogSnapshot struct {
	// Calls counts those that have not ended.
	Calls          int    `json:"calls"`
	LastCall       uint64 `json:"lastCall"`
	DeadLetters    int    `json:"deadLetters"`
	LastDeadLetter uint64 `json:"lastDeadLetter"`
}

// BacklogSnapshot returns the limits for CancelAll and DeleteDeadLetters, and about how many they would affect.
func (in *Inspector) BacklogSnapshot(ctx context.Context, ref function.Ref) (e BacklogSnapshot, err error) {
	e.LastCall, e.LastDeadLetter, err = in.store.LastSequences(ctx)
	if err != nil {
		return BacklogSnapshot{}, err
	}
	backlogs, err := in.store.Backlogs(ctx)
	if err != nil {
		return BacklogSnapshot{}, err
	}
	dead, err := in.store.CountDeadLetters(ctx)
	e.Calls, e.DeadLetters = backlogs[storage.LaneOf(ref)].Items, dead[storage.LaneOf(ref)]
	return e, err
}
