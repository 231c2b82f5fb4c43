package embedded

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/shirou/gopsutil/v3/disk"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// MinDiskReserve and maxDiskReserve limit the default of Config.Reserve.
	MinDiskReserve = 64 << 20
	maxDiskReserve = 1 << 30
	// compactionBytes stay free, because NATS copies what remains of a block of 8 MiB once half of it is deleted.
	compactionBytes = MinDiskReserve / 10
	// recordCheckBytes is how much of records is written between two measurements of the disk.
	recordCheckBytes = 1 << 20
	// minRecordBytes is the space that records have on any disk.
	minRecordBytes = 8 << 20
)

// diskGuard keeps the embedded server from filling its disk, which would stop it. The reserve is for calls that are queued
// already: for their records, and for the callbacks and calls that they cause, of which package queue admits only a few.
type diskGuard struct {
	cfg  Config
	full atomic.Bool // the log has the warning

	recordBytes atomic.Int64 // since the last measurement
	mu          sync.Mutex
	// recordsLimited is true while the records must not grow.
	recordsLimited bool
}

// diskSpace has the free bytes. Below recordFloor the records do not grow, and below itemFloor nothing is added.
// With the default reserve, recordFloor is 20 MiB.
type diskSpace struct{ free, reserve, recordFloor, itemFloor int64 }

func (g *diskGuard) measure() (diskSpace, error) {
	usage, err := disk.Usage(g.cfg.Dir)
	if err != nil {
		return diskSpace{}, fmt.Errorf("%w: free space of %s: %w", storage.ErrUnavailable, g.cfg.Dir, err)
	}
	reserve := g.cfg.Reserve
	if reserve == 0 {
		reserve = min(max(MinDiskReserve, int64(usage.Total)/50), maxDiskReserve)
	}
	last := min(reserve, MinDiskReserve)
	return diskSpace{free: int64(usage.Free), reserve: reserve, recordFloor: last * 5 / 16, itemFloor: min(reserve, compactionBytes)}, nil
}

// check returns storage.ErrFull unless there is space for n more bytes.
func (g *diskGuard) check(n int, mayUseReserve func() bool) error {
	space, err := g.measure()
	if err != nil {
		return err
	}
	left := space.free - int64(n)
	if left >= space.reserve {
		if g.full.CompareAndSwap(true, false) {
			g.cfg.Log.Info("there is enough disk space for calls again", "dir", g.cfg.Dir, "free", space.free)
		}
		return nil
	}
	if g.full.CompareAndSwap(false, true) {
		g.cfg.Log.Warn("new asynchronous calls are rejected: the disk is nearly full", "dir", g.cfg.Dir, "free", space.free, "reserve", space.reserve)
	}
	if left >= space.itemFloor && mayUseReserve() {
		return nil
	}
	return fmt.Errorf("%w: %s has %d bytes free, of which %d are reserved for calls that are queued already", storage.ErrFull, g.cfg.Dir, space.free, space.reserve)
}

// DiskSpace returns the bytes that are free beside the reserve, and the reserve.
func (e *Server) DiskSpace() (free, reserve int64, _ error) {
	space, err := e.disk.measure()
	return space.free - space.reserve, space.reserve, err
}

// CheckDisk returns storage.ErrFull unless the disk has space for an item or a dead letter, or the Outage.
func (e *Server) CheckDisk(ctx context.Context, size int) error {
	if err := e.Outage(); err != nil {
		return err
	}
	return e.disk.check(size, func() bool {
		info, err := e.streams.Queue.Info(ctx)
		return err == nil && info.State.Msgs > 0
	})
}

// MakeSpaceForRecord is called before a record is saved. When the disk is about to fill up, or the records have half of
// the room that they share with the queue, new records replace the oldest. Old results would otherwise keep new calls out.
func (e *Server) MakeSpaceForRecord(ctx context.Context, size int) {
	if e.disk.recordBytes.Add(int64(size)) < recordCheckBytes {
		return
	}
	if err := e.disk.resizeRecords(ctx, e); err != nil {
		e.cfg.Log.Debug("the limit of the records was not adapted to the disk", "error", err)
	}
}

// SpaceForRecords returns the size at which MakeSpaceForRecord would stop the records, which have so many bytes now. If they
// are beyond it, they only stop growing, and the limit of their stream says where.
func (e *Server) SpaceForRecords(ctx context.Context, used int64) (int64, error) {
	space, err := e.disk.measure()
	if err != nil {
		return 0, err
	}
	shared, err := e.spaceBesideRecords(ctx, space)
	limit := max((shared+used)/2, MinDiskReserve/2)
	if used > limit {
		return math.MaxInt64, err
	}
	return limit, err
}

// spaceBesideRecords returns what the queue has or could get.
func (e *Server) spaceBesideRecords(ctx context.Context, space diskSpace) (int64, error) {
	queue, err := e.streams.JetStream.Stream(ctx, e.cfg.Queue)
	if err != nil {
		return 0, err
	}
	return space.free - space.reserve + int64(queue.CachedInfo().State.Bytes), nil
}

func (g *diskGuard) resizeRecords(ctx context.Context, e *Server) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	defer g.recordBytes.Store(0) // other writers wait until then
	space, err := g.measure()
	if err != nil {
		return err
	}
	limit, err := g.mustLimitRecords(ctx, e, space)
	if err != nil || limit == g.recordsLimited {
		return err
	}
	err = e.changeRecordLimits(ctx, func(info *jetstream.StreamInfo) {
		info.Config.MaxBytes = g.cfg.RecordBytes
		if limit {
			info.Config.MaxBytes = min(g.cfg.RecordBytes, max(int64(info.State.Bytes), minRecordBytes))
			g.cfg.Log.Warn("the disk has no room for more results, so new results replace the oldest ones; free some space", "dir", g.cfg.Dir, "free", space.free)
		}
	})
	if err != nil {
		return err
	}
	g.recordsLimited = limit
	return nil
}

// mustLimitRecords wants twice the room before it lifts a limit. The caller holds mu.
func (g *diskGuard) mustLimitRecords(ctx context.Context, e *Server, space diskSpace) (bool, error) {
	margin := int64(1)
	if g.recordsLimited {
		margin = 2
	}
	room := space.free - space.reserve
	if isFull := space.free < margin*space.recordFloor; isFull || room >= margin*g.cfg.RecordBytes {
		return isFull, nil
	}
	records, err := e.streams.JetStream.Stream(ctx, e.cfg.Records)
	if err != nil {
		return false, err
	}
	room, err = e.spaceBesideRecords(ctx, space)
	if err != nil {
		return false, err
	}
	return margin*int64(records.CachedInfo().State.Bytes) > max(room, MinDiskReserve/2), nil
}
