package queue

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"

	"github.com/weir-run/weir/internal/scale/memory"
)

const (
	// A page ends when its entries have maxPageBytes. The store returns a call or dead letter only with its body, so a
	// page without bodies also ends when maxPageReadBytes were read for it.
	maxPageBytes     = 2 << 20
	maxPageReadBytes = 32 << 20
	// recordOverhead is more than the size of a record without the body of its result.
	recordOverhead = 32 << 10
)

// ErrTooManyReads: a query has waited in vain for the memory that other queries hold.
var ErrTooManyReads = errors.New("too many queries read from the queue's store")

// pageSize counts the bytes of a list whose entries have no bodies. kept has their texts of variable length.
type pageSize struct{ read, kept int }

func (s pageSize) isFull() bool { return s.read >= maxPageReadBytes || s.kept >= maxPageBytes }

// RecordSize returns the largest size of a record whose result has a body of so many bytes.
func RecordSize(body int64) int {
	return base64.StdEncoding.EncodedLen(int(body)) + recordOverhead
}

// Read is the extent of a query.
type Read int

// The extents.
const (
	ReadOne  Read = iota // a call, a result or a dead letter
	ReadPage             // a page of a list
)

// ReserveRead waits for the memory that a client's query of the store and its response can need. The caller releases it.
func (in *Inspector) ReserveRead(ctx context.Context, extent Read) (*memory.Reservation, error) {
	r, size := &memory.Reservation{Account: in.lookups}, int64(in.store.expected())
	if extent == ReadPage {
		r.Account = in.pages
		size += maxPageBytes
	}
	if err := r.WaitForUpTo(ctx, memory.CopiesPerWrite*size); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrTooManyReads, err)
	}
	return r, nil
}

// reserveReaders returns how many goroutines a query may use to read messages of up to this size, and the memory for them. It
// never waits: the query has its ReserveRead for a page, which is enough to read maxPageBytes or one message of the expected size.
func (in *Inspector) reserveReaders(wanted, size int) (readers int, _ *memory.Reservation) {
	each := int64(memory.CopiesPerWrite * size)
	included := max(1, max(maxPageBytes, in.store.expected())/size)
	more := max(0, min(int64(wanted-included), in.pages.Room()/each))
	r := &memory.Reservation{Account: in.pages}
	r.Add(memory.Size{Heap: more * each})
	return min(wanted, included+int(more)), r
}
