package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// CancelByCallID cancels all calls with an X-Call-Id that have not ended, and returns the last of them. The
// error is ErrEnded if all have ended before. It may have to read the whole store.
func (q *Queue) CancelByCallID(ctx context.Context, callID string) (storage.Call, error) {
	ids, ended, err := q.callIDs.find(ctx, callID)
	if err != nil {
		return storage.Call{}, err
	}
	return q.cancelFound(ctx, ids, ended)
}

// cancelFound is CancelByCallID for the results of callIDIndex.find.
func (q *Queue) cancelFound(ctx context.Context, ids []storage.ID, ended bool) (storage.Call, error) {
	var last storage.Call
	for _, id := range ids {
		switch call, err := q.Cancel(ctx, id); {
		case err == nil:
			last = call
		case !errors.Is(err, storage.ErrEnded) && !errors.Is(err, storage.ErrNotFound):
			return storage.Call{}, err
		}
	}
	switch {
	case last.ID != "":
		return last, nil
	case ended || len(ids) > 0:
		return storage.Call{}, storage.ErrEnded
	}
	return storage.Call{}, storage.ErrNotFound
}

const (
	// callIDIndexTTL is how long an index stays in memory after its last use.
	callIDIndexTTL = 10 * time.Minute
	// maxIndexEntries is the number of entries, of at most 16 bytes, at which an index is built again without the
	// calls that have left the store.
	maxIndexEntries = 1 << 22
)

// callIDIndex finds calls by their X-Call-Id. A stored index would double the writes of every call, so this one
// is built by the first search, and later searches add what was stored since.
type callIDIndex struct {
	store storage.Store
	seed  maphash.Seed
	// state has one element while no search runs.
	state chan *indexState
	drop  *time.Timer
}

// indexState has hashes of the X-Call-Ids of the items and records up to lastItem and lastRecord.
type indexState struct {
	queued               []indexedCall
	ended                []uint64
	lastItem, lastRecord uint64
}

type indexedCall struct{ hash, seq uint64 }

func newCallIDIndex(store storage.Store) *callIDIndex {
	x := &callIDIndex{store: store, seed: maphash.MakeSeed(), state: make(chan *indexState, 1)}
	x.state <- &indexState{}
	return x
}

// find returns the queued calls with an X-Call-Id. If there are none, ended reports whether one has ended.
func (x *callIDIndex) find(ctx context.Context, callID string) (ids []storage.ID, ended bool, err error) {
	var s *indexState
	select {
	case s = <-x.state:
		defer x.release(s)
	case <-ctx.Done():
		return nil, false, fmt.Errorf("%w: %w", storage.ErrUnavailable, ctx.Err())
	}
	if len(s.queued)+len(s.ended) > maxIndexEntries {
		*s = indexState{}
	}
	if err := x.addItems(ctx, s); err != nil {
		return nil, false, err
	}
	hash := maphash.String(x.seed, callID)
	for _, c := range s.queued {
		if c.hash != hash {
			continue
		}
		it, err := x.store.Get(ctx, c.seq)
		if err != nil && !errors.Is(err, storage.ErrNotFound) {
			return nil, false, err
		}
		if id, stored := callIDOf(it); stored == callID {
			ids = append(ids, id)
		}
	}
	if len(ids) > 0 {
		return ids, false, nil
	}
	err = x.addRecords(ctx, s)
	return nil, slices.Contains(s.ended, hash), err
}

// release ends a search.
func (x *callIDIndex) release(s *indexState) {
	if x.drop != nil {
		x.drop.Stop()
	}
	x.drop = time.AfterFunc(callIDIndexTTL, func() {
		<-x.state
		x.state <- &indexState{}
	})
	x.state <- s
}

func (x *callIDIndex) addItems(ctx context.Context, s *indexState) error {
	for {
		it, err := x.store.OldestItem(ctx, "", s.lastItem)
		if errors.Is(err, storage.ErrNotFound) {
			return nil
		} else if err != nil {
			return err
		}
		s.lastItem = it.Seq
		if _, callID := callIDOf(it); callID != "" {
			s.queued = append(s.queued, indexedCall{maphash.String(x.seed, callID), it.Seq})
		}
	}
}

func (x *callIDIndex) addRecords(ctx context.Context, s *indexState) error {
	for {
		number, stored, err := x.store.OldestRecord(ctx, s.lastRecord)
		if errors.Is(err, storage.ErrNotFound) {
			return nil
		} else if err != nil {
			return err
		}
		s.lastRecord = number
		if rec, err := storage.DecodeRecord(stored.Data); err == nil && rec.State.Ended() {
			s.ended = append(s.ended, maphash.String(x.seed, rec.CallID))
		}
	}
}

// callIDOf returns the ID and the X-Call-Id of an item, or "" if it is not a call.
func callIDOf(it storage.Item) (itemID storage.ID, callID string) {
	m, err := storage.DecodeItem(it)
	if err != nil || it.Lane == storage.CallbackLane {
		return storage.ID{}, ""
	}
	id := storage.ID{Nonce: m.Nonce, Seq: it.Seq}
	return id, cmp.Or(m.CallID, id.CallID())
}

// loggedCallID returns an X-Call-Id for a log. That of a call in format 1 is its ID.
func loggedCallID(callID string) string {
	if id, err := storage.ParseID(callID); err == nil {
		return id.CallID()
	}
	return callID
}
