package queue

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// One request to the store at a time would be slower than calls end. So up to parallelReads goroutines read, each
	// a range of up to maxRecordsPerReader numbers.
	parallelReads       = 32
	maxRecordsPerReader = 16
)

// recordReader reads the records of a store in their order, in rounds. A round holds at most maxPageBytes, plus one record
// for each goroutine.
type recordReader struct {
	in *Inspector
	// position is the number up to which the records were returned, and last that at which the reader ends.
	position, last uint64
	// span is how many numbers the next round covers. It grows while the records are small.
	span uint64
	// largest is the size of the largest record so far.
	largest int
}

type numberedRecord struct {
	number uint64
	storage.EncodedRecord
}

// recordRange is the work of one goroutine: the numbers above position and up to end.
type recordRange struct {
	position, end uint64
	records       []numberedRecord
	err           error
}

func (r *recordReader) isDone() bool { return r.position >= r.last }

// next returns the records of one round, which may be none.
func (r *recordReader) next(ctx context.Context) (records []numberedRecord, err error) {
	span := max(1, min(r.span, r.last-r.position))
	readers, reserved := r.in.reserveReaders(int(min(span, parallelReads)), r.maxRecordSize())
	defer reserved.Release()
	length := min(span/uint64(readers), maxRecordsPerReader)
	ranges := make([]recordRange, readers)
	var bytes atomic.Int64
	var reading sync.WaitGroup
	for i := range ranges {
		from := r.position + uint64(i)*length
		ranges[i] = recordRange{position: from, end: from + length}
		reading.Go(func() { r.read(ctx, &ranges[i], &bytes) })
	}
	reading.Wait()
	for _, part := range ranges {
		if part.err != nil {
			return nil, part.err
		}
		records = append(records, part.records...)
		r.position = max(r.position, part.position)
		if part.position < part.end {
			break // the later ranges are read again
		}
	}
	for _, record := range records {
		r.largest = max(r.largest, len(record.Data))
	}
	meanSize := max(1, bytes.Load()/int64(uint64(readers)*length))
	r.span = uint64(min(maxPageBytes/meanSize, parallelReads*maxRecordsPerReader))
	return records, nil
}

// maxRecordSize returns how large the next records can be. Those from before a change of the settings can exceed
// Config.ResultSize, which shows only when one of them is read.
func (r *recordReader) maxRecordSize() int {
	return max(1, r.largest, min(r.in.store.MaxRecordSize(r.position), RecordSize(r.in.resultSize)))
}

// read reads a range, or as much of it as the round has room for. bytes counts what all goroutines have read.
func (r *recordReader) read(ctx context.Context, part *recordRange, bytes *atomic.Int64) {
	for part.position < part.end {
		number, stored, err := r.in.store.OldestRecord(ctx, part.position)
		switch {
		case errors.Is(err, storage.ErrNotFound):
			part.position = r.last
		case err != nil:
			part.err = err
			return
		case number > part.end: // those before it have expired, or were replaced
			part.position = min(number-1, r.last)
		default:
			part.records = append(part.records, numberedRecord{number: number, EncodedRecord: stored})
			part.position = number
			if bytes.Add(int64(len(stored.Data))) >= maxPageBytes {
				return
			}
		}
	}
}
