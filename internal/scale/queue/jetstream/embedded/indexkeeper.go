package embedded

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
)

// indexCheckInterval is the time between two updates of the limits. The index grows by about a megabyte in this time.
const indexCheckInterval = time.Second

// Limits has the limits of the index that the client must keep.
type Limits struct {
	// Letters is storage.Usage.MaxTotal for the dead letters.
	Letters int
	// DeliveriesPerLane is MaxAckPending for the consumer of a lane.
	DeliveriesPerLane int64
	// TooManyKeys is true while there is no memory for further message IDs.
	TooManyKeys bool
}

// indexKeeper keeps the index of the embedded server within its share of the memory; see indexshare.go. It sets the limit of
// the records itself, and leaves the others to the client.
type indexKeeper struct {
	server *Server
	limits atomic.Pointer[Limits]
	keys   keyCounter
	// bytes is the memory that the index and the keys take.
	bytes atomic.Int64
	// mu is held during an update, and guards excess.
	mu sync.Mutex
	// excess is how far the index is above its share since the store was opened. Opening thus deletes nothing, and the
	// index shrinks as results expire.
	excess int64
}

func (k *indexKeeper) run(ctx context.Context) {
	for wait.Sleep(ctx, indexCheckInterval) == nil {
		if err := k.update(ctx); err != nil { // others report an unavailable store
			k.server.cfg.Log.Debug("the limits of the store were not adapted to the memory", "error", err)
		}
	}
}

func (k *indexKeeper) update(ctx context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	e := k.server
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	records, recordsErr := e.streams.JetStream.Stream(ctx, e.cfg.Records)
	letters, lettersErr := e.streams.JetStream.Stream(ctx, e.cfg.Letters)
	if err := errors.Join(recordsErr, lettersErr); err != nil {
		return natserr.Wrap("measure the index", err)
	}
	use := indexUse{
		records:    int64(records.CachedInfo().State.Msgs),
		letters:    int64(letters.CachedInfo().State.Msgs),
		deliveries: e.streams.CountDeliveries(),
		keys:       k.keys.count(time.Now(), e.cfg.Window),

		sparseBlocks: e.sparseBlocks(e.cfg.Records, int64(records.CachedInfo().State.Bytes)),
	}
	k.bytes.Store(use.bytes() + use.keys*keyCost)
	limit := e.cfg.MemoryLimit()
	k.excess = min(k.excess, max(0, use.bytes()-IndexShare(limit)))
	limits := use.limits(use.shareBesideKeys(limit), k.excess)
	limits.records = min(limits.records, e.cfg.MaxRecords)
	k.limits.Store(&Limits{
		Letters:           int(limits.letters),
		DeliveriesPerLane: min(limits.deliveriesPerLane, max(e.cfg.MaxLane, MinDeliveries)),
		TooManyKeys:       use.keys >= use.maxKeys(limit),
	})
	if limits.records == records.CachedInfo().Config.MaxMsgs {
		return nil
	}
	return e.changeRecordLimits(ctx, func(info *jetstream.StreamInfo) { info.Config.MaxMsgs = limits.records })
}

// Limits returns what the memory allows at present.
func (e *Server) Limits() Limits { return *e.index.limits.Load() }

// UpdateLimits adapts the limits to the memory and to the streams now. Run does so every second.
func (e *Server) UpdateLimits(ctx context.Context) error { return e.index.update(ctx) }

// CountKey is called when the server has stored a message ID.
func (e *Server) CountKey() { e.index.keys.added.Add(1) }

// keyCounter counts the message IDs that the server remembers. It misses those of queued calls from before a restart.
type keyCounter struct {
	added atomic.Int64
	// samples has earlier values of added, oldest first. expired is the last one that has left the window.
	samples []keySample
	expired int64
}

type keySample struct {
	at    time.Time
	added int64
}

// count is called regularly, but not concurrently.
func (c *keyCounter) count(now time.Time, window time.Duration) int64 {
	for len(c.samples) > 0 && now.Sub(c.samples[0].at) >= window {
		c.expired = c.samples[0].added
		c.samples = c.samples[1:]
	}
	added := c.added.Load()
	last := c.expired
	if len(c.samples) > 0 {
		last = c.samples[len(c.samples)-1].added
	}
	if added != last {
		c.samples = append(c.samples, keySample{at: now, added: added})
	}
	return added - c.expired
}

// changeRecordLimits updates the stream of the records. The server deletes the oldest ones that exceed the new limits.
func (e *Server) changeRecordLimits(ctx context.Context, change func(*jetstream.StreamInfo)) error {
	e.changingRecords.Lock()
	defer e.changingRecords.Unlock()
	stream, err := e.streams.JetStream.Stream(ctx, e.cfg.Records)
	if err == nil {
		change(stream.CachedInfo())
		_, err = e.streams.JetStream.UpdateStream(ctx, stream.CachedInfo().Config)
	}
	return natserr.Wrap("limit the records", err)
}
