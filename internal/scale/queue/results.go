package queue

import (
	"bytes"
	"context"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// maxPageTime ends a page of results that has not reached maxPageBytes.
const maxPageTime = 500 * time.Millisecond

// ResultPage is one page of GET /system/async-results.
type ResultPage struct {
	Calls []storage.Call `json:"calls"`
	// Delayed has the calls that have begun to wait for another delivery, if a prefix was given. Their Result is at most the start
	// of the last response.
	Delayed []storage.Call `json:"delayed,omitempty"`
	// Next is the parameter after of the next page. If More is false, that page is empty so far.
	Next uint64 `json:"next"`
	More bool   `json:"more,omitempty"`
}

// LastResultPosition returns the position after all calls that have ended so far.
func (in *Inspector) LastResultPosition(ctx context.Context) (uint64, error) {
	return in.store.LastRecordSequence(ctx)
}

// Results returns the stored results of a function's calls whose X-Call-Id begins with callIDPrefix. They are in the
// order in which the calls ended, beginning after the given position. A call may be returned twice.
func (in *Inspector) Results(ctx context.Context, ref function.Ref, callIDPrefix string, after uint64) (ResultPage, error) {
	last, err := in.LastResultPosition(ctx)
	if err != nil {
		return ResultPage{}, err
	}
	if after > last { // the store has lost its records, and counts from the beginning
		after = 0
	}
	page := ResultPage{Calls: []storage.Call{}}
	reader := recordReader{in: in, position: after, last: last}
	name := ref.String()
	size := 0
	for end := time.Now().Add(maxPageTime); !reader.isDone(); {
		records, err := reader.next(ctx)
		if err != nil {
			return ResultPage{}, err
		}
		for _, stored := range records {
			if page.add(stored.EncodedRecord, name, callIDPrefix) {
				size += len(stored.Data)
			}
			if size >= maxPageBytes {
				return page.endingAt(stored.number, last), nil
			}
		}
		if time.Now().After(end) {
			break
		}
	}
	return page.endingAt(reader.position, last), nil
}

// add adds a record to the page if it is one of those that were asked for.
func (p *ResultPage) add(stored storage.EncodedRecord, function, callIDPrefix string) (added bool) {
	if !bytes.Contains(stored.Data, []byte(function)) {
		return false
	}
	// The record of a callback has the same function and X-Call-Id, but is stored under another ID than its own.
	switch rec, err := storage.DecodeRecord(stored.Data); {
	case err != nil || rec.Function != function || !strings.HasPrefix(rec.CallID, callIDPrefix) || rec.ID != stored.ID.String():
		return false
	case rec.State.Ended():
		p.Calls = append(p.Calls, rec.ForOwner())
		return true
	case callIDPrefix != "" && rec.Reason != "":
		rec.Result = &storage.Result{Body: []byte(rec.LastResponse), Size: int64(len(rec.LastResponse))}
		p.Delayed = append(p.Delayed, rec.ForOwner())
		return true
	}
	return false
}

func (p ResultPage) endingAt(position, last uint64) ResultPage {
	p.Next = position
	p.More = position < last
	return p
}
