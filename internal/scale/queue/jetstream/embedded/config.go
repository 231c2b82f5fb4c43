// Package embedded runs the NATS server of a store in this process, and keeps it within weir's memory and disk:
//
//   - server.go and directory.go check the directory, and start the server.
//   - recover.go repairs the directory after a kill, and restarts the server after a failed write.
//   - commit.go lets concurrent writers share their syncs.
//   - indexshare.go says how much memory its index gets, and indexkeeper.go applies that.
//   - blockcache.go limits the memory for the files that it has read or written.
//   - disk.go keeps it from filling the disk.
//
// Package jetstream creates the streams, and reads and writes them like those of any other server.
package embedded

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// Config has the settings of a Server. jetstream.Config describes those that have no comment here, and has the defaults.
type Config struct {
	Name string
	Log  *slog.Logger

	Dir            string
	Sync           bool
	Listen         string
	User, Password string
	Reserve        int64
	MemoryLimit    func() int64
	MemoryRemedy   string
	SpareMemory    func(held int64) int64

	MaxLane, RecordBytes, MaxRecords int64
	Window                           time.Duration
	// MaxPayload is the size of the largest message with its headers.
	MaxPayload int

	// Queue, Records and Letters are the names of the streams. ConsumerPrefix begins the names of weir's consumers.
	Queue, Records, Letters string
	ConsumerPrefix          string
}

// Streams is what a Server needs from its client to limit the streams.
type Streams struct {
	JetStream jetstream.JetStream
	Queue     jetstream.Stream
	// CountDeliveries returns how many items were delivered and not acknowledged.
	CountDeliveries func() int64
}

// requestTimeout limits each request to the server.
const requestTimeout = 10 * time.Second

func withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, requestTimeout)
}

func (c *Config) applyDefaults() {
	c.MemoryLimit = orUnlimited(c.MemoryLimit)
	if c.SpareMemory == nil {
		c.SpareMemory = func(int64) int64 { return 0 }
	}
}

// unlimitedMemory is more than any machine has, and leaves room for arithmetic.
const unlimitedMemory = 1 << 45

func orUnlimited(limit func() int64) func() int64 {
	if limit == nil {
		return func() int64 { return unlimitedMemory }
	}
	return func() int64 { return cmp.Or(limit(), unlimitedMemory) }
}
