package queue

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// A page of results ends after this many bytes, or after this time.
const (
	maxPageBytes = 2 << 20
	maxPageTime  = 500 * time.Millisecond
)

// ResultPage is one page of GET /system/async-results.
type ResultPage struct {
	Calls []Call `json:"calls"`
	// Next is the parameter after of the next page. If More is false, that page is empty so far.
	Next uint64 `json:"next"`
	More bool   `json:"more,omitempty"`
}

// LastResult returns the position after all calls that have ended so far.
func (q *Queue) LastResult(ctx context.Context) (uint64, error) { return q.cfg.Store.LastRecord(ctx) }

// Results returns the calls of a function that have ended after a position, in that order, if their X-Call-Id has a
// prefix and their results are still stored. A call may be returned twice.
func (q *Queue) Results(ctx context.Context, ref function.Ref, callIDPrefix string, after uint64) (ResultPage, error) {
	last, err := q.LastResult(ctx)
	if err != nil {
		return ResultPage{}, err
	}
	page, name := ResultPage{Calls: []Call{}, Next: after}, ref.String()
	if after > last { // the store has lost its records, and counts from the beginning
		page.Next = 0
	}
	for size, end := 0, time.Now().Add(maxPageTime); page.Next < last; {
		if page.More = size >= maxPageBytes || time.Now().After(end); page.More {
			break
		}
		number, stored, err := q.cfg.Store.OldestRecord(ctx, page.Next)
		if errors.Is(err, ErrNotFound) {
			break
		} else if err != nil {
			return ResultPage{}, err
		}
		page.Next = number
		if !bytes.Contains(stored.Data, []byte(name)) {
			continue
		}
		// The record of a callback has the same function and X-Call-Id, but is stored under another ID than its own.
		rec, err := decodeRecord(stored.Data)
		if err == nil && rec.State.Ended() && rec.Function == name && strings.HasPrefix(rec.CallID, callIDPrefix) && rec.ID == stored.ID.String() {
			page.Calls, size = append(page.Calls, rec.Call), size+len(stored.Data)
		}
	}
	return page, nil
}
