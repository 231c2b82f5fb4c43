package jetstream

import (
	"context"
	"fmt"

	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/embedded"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// backend is the NATS server of a Store: an embeddedServer, or externalServers. The methods are in the order of their use.
type backend interface {
	Connect(options ...nats.Option) (*nats.Conn, error)
	// Files returns those of a stream, or "" if weir cannot read them.
	Files(stream string) natsfile.Stream
	// MaxRecords returns the limit with which the stream of the records is opened.
	MaxRecords() int64
	// CheckNewStream returns an error if a missing stream must not be created. MarkCreated is called once it exists.
	CheckNewStream(name string) error
	MarkCreated(name string) error
	// Explain adds advice to a jetstream.APIError.
	Explain(action string, err error) error
	// Attach is called when all streams exist, and returns the parts of the Store. Run then watches the server until ctx ends.
	Attach(context.Context) (parts, error)
	Run(ctx context.Context)
	// MaxDeliveries returns how many items of a lane may be delivered and not acknowledged, or -1.
	MaxDeliveries() int64
	// LimitBlocks is called after a request for which the server may have loaded a block of a stream into weir's memory.
	LimitBlocks(stream string)
	// SpaceForRecords returns how many bytes the disk allows for the records, which have so many now.
	SpaceForRecords(ctx context.Context, used int64) (int64, error)
	// Outage returns why the server cannot write, if only the backend knows that.
	Outage() error
	Close()
}

// traits has the fixed properties of a backend, which decide how a Store uses JetStream.
type traits struct {
	// ackDeletes makes the queue a work queue, in which an acknowledgement deletes its item. See delivery.Ack for the reason.
	ackDeletes bool
	// directReads is AllowDirect for the records. Such reads leave far less garbage, but may go to a follower; see baseConfig.
	directReads bool
	// consumersInMemory saves 20 ms for each consumer when the server starts and stops. It then delivers all items again after
	// a restart, see redeliveryDetector.
	consumersInMemory bool
	// streamMetadata is the metadata of each stream.
	streamMetadata map[string]string
	// isShared is true if other instances write to the streams, and an account limits their sizes and consumers.
	isShared bool
	// failsAlone is true if the server can lose a response, its quorum or a stream while weir runs.
	failsAlone bool
}

// startBackend is the only place that chooses between the two backends.
func startBackend(ctx context.Context, s *Store) (backend, traits, error) {
	c := &s.cfg
	if c.URL != "" {
		metadata := map[string]string{formatMetadataKey: storage.FormatText}
		return externalServers{store: s}, traits{streamMetadata: metadata, isShared: true, failsAlone: true}, nil
	}
	server, err := embedded.Start(ctx, embedded.Config{
		Name: c.Name, Log: c.Log,
		Dir: c.Dir, Sync: c.Sync, Listen: c.Listen, User: c.User, Password: c.Password, Reserve: c.Reserve,
		MemoryLimit: c.MemoryLimit, MemoryRemedy: c.MemoryRemedy, SpareMemory: c.SpareMemory,
		MaxLane: c.MaxLane, RecordBytes: c.RecordBytes, MaxRecords: c.MaxRecords, Window: c.Window,
		MaxPayload: c.maxMessage() + maxHeaderSize,
		Queue:      c.queueName(), Records: c.recordsName(), Letters: c.lettersName(), ConsumerPrefix: consumerPrefix,
	})
	if err != nil {
		return nil, traits{}, fmt.Errorf("store of calls in %s: %w", c.Dir, err)
	}
	return embeddedServer{Server: server, store: s}, traits{ackDeletes: true, directReads: true, consumersInMemory: true}, nil
}
