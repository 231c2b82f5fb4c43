package queue

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

const (
	// parallelReads goroutines each read a range of records. The ranges grow up to maxRecordsPerReader while records are
	// small.
	parallelReads       = 32
	maxRecordsPerReader = 16
	// A page of results ends after this many bytes, or after this time.
	maxPageBytes = 2 << 20
	maxPageTime  = 500 * time.Millisecond
)

// ResultPage is one page of GET /system/async-results.
type ResultPage struct {
	Calls []Call `json:"calls"`
	// Delayed has the calls that have begun to wait for another delivery, if a prefix was given. Their Result is at most the start
	// of the last response.
	Delayed []Call `json:"delayed,omitempty"`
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
	page, name := ResultPage{Calls: []Call{}, Next: after}, ref.String()
	if after > last { // the store has lost its records, and counts from the beginning
		page.Next = 0
	}
	for size, length, end := 0, uint64(1), time.Now().Add(maxPageTime); page.Next < last; {
		page.More = size >= maxPageBytes || time.Now().After(end)
		if page.More {
			break
		}
		records, next, err := in.readRecords(ctx, page.Next, last, length)
		if err != nil {
			return ResultPage{}, err
		}
		read := 0
		for _, stored := range records {
			read += len(stored.Data)
			if !bytes.Contains(stored.Data, []byte(name)) {
				continue
			}
			// The record of a callback has the same function and X-Call-Id, but is stored under another ID than its own.
			switch rec, err := decodeRecord(stored.Data); {
			case err != nil || rec.Function != name || !strings.HasPrefix(rec.CallID, callIDPrefix) || rec.ID != stored.ID.String():
			case rec.State.Ended():
				page.Calls, size = append(page.Calls, rec.forOwner()), size+len(stored.Data)
			case callIDPrefix != "" && rec.Reason != "":
				rec.Result = &Result{Body: []byte(rec.LastResponse), Size: int64(len(rec.LastResponse))}
				page.Delayed, size = append(page.Delayed, rec.forOwner()), size+len(stored.Data)
			}
		}
		page.Next = next
		if read < maxPageBytes/2 {
			length = min(2*length, maxRecordsPerReader)
		}
	}
	return page, nil
}

// readRecords returns the records with the next parallelReads × length numbers after a position, but none beyond last, and
// the position after them. One request to the store at a time would be slower than calls end.
func (in *Inspector) readRecords(ctx context.Context, after, last, length uint64) (records []EncodedRecord, next uint64, err error) {
	var runs [parallelReads]struct {
		records []EncodedRecord
		next    uint64
		err     error
	}
	var reading sync.WaitGroup
	for i := range runs {
		run := &runs[i]
		from := min(after+uint64(i)*length, last)
		reading.Go(func() {
			for run.next = from; run.next < min(from+length, last); {
				number, stored, err := in.store.OldestRecord(ctx, run.next)
				switch {
				case errors.Is(err, ErrNotFound):
					run.next = last
				case err != nil:
					run.err = err
					return
				case number > min(from+length, last): // those before it have expired, or were replaced
					run.next = min(number-1, last)
				default:
					run.records, run.next = append(run.records, stored), number
				}
			}
		})
	}
	reading.Wait()
	for _, run := range runs {
		records, next, err = append(records, run.records...), max(next, run.next), cmp.Or(err, run.err)
	}
	return records, next, err
}
