package memory

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/weir-run/weir/internal/base/wait"
)

// The embedded store writes files of storeBlockSize, called blocks. It unloads old blocks when memory is short, but their
// buffers stay live for some collections, and each new block may need another. While there is no room for one, writes are therefore
// slowed to 1/shortageDivisor of the limit in each StoreCacheTime. They cannot stop altogether, because calls end by writing.
const (
	// StoreCacheTime is nats-server's defaultCacheBufferExpiration.
	StoreCacheTime  = 10 * time.Second
	storeBlockSize  = 8 << 20
	shortageDivisor = 16
	// storeWorkingSet is what running calls leave free for the blocks that their results will need.
	storeWorkingSet = 4 * storeBlockSize
	// A larger write counts as maxPacedWrite, so that it does not wait for longer than its client.
	maxPacedWrite = 1 << 20

	// CopiesPerWrite is how often data is copied on its way to or from the store: by the encoding, the client and an embedded server.
	CopiesPerWrite = 4
	// A write of up to MaxSmallWrite bytes never waits, because a waiting request takes more memory than such a write.
	MaxSmallWrite = 4 << 10
)

// WaitToWrite is Wait for the memory that a write of this size to the store takes.
func (r *Reservation) WaitToWrite(ctx context.Context, size int64) error {
	if size <= MaxSmallWrite {
		return nil
	}
	b := r.Account.budget
	if !b.PacesWrites() && !r.Account.MustWait(CopiesPerWrite*size) {
		r.Add(Size{Heap: CopiesPerWrite * size})
		return nil
	}
	return r.Account.inTurn(ctx, func() error {
		if err := b.paceWrite(ctx, size); err != nil {
			return err
		}
		return r.pollForRoom(ctx, CopiesPerWrite*size)
	})
}

// PacesWrites reports whether large writes are slowed, because the embedded store has no memory for another block.
func (b *Budget) PacesWrites() bool {
	return b.cfg.CachesWrites && b.Spare() < storeBlockSize
}

// paceWrite returns at the write's time, or when the shortage has ended.
func (b *Budget) paceWrite(ctx context.Context, size int64) error {
	if !b.PacesWrites() {
		return nil
	}
	b.writes.SetLimit(rate.Limit(float64(b.Limit()/shortageDivisor) / StoreCacheTime.Seconds()))
	slot := b.writes.ReserveN(time.Now(), int(min(size, maxPacedWrite)))
	defer func() {
		if slot.Delay() > 0 {
			slot.Cancel()
		}
	}()
	for slot.Delay() > 0 && b.PacesWrites() {
		b.holds[workWrite].Add(1)
		if err := wait.Sleep(ctx, min(slot.Delay(), maxPollInterval)); err != nil {
			return err
		}
	}
	return nil
}
