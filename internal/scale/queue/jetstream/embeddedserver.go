package jetstream

import (
	"context"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/embedded"
)

// embeddedServer is the backend for Config.Dir. It uses weir's own memory and disk, so it wraps the owners of the streams in
// types that keep within both.
//
// With Config.Sync, these also make the store survive a power failure. Its streams are separate files, and any write may reach the
// disk early. So a write is synced before anything happens that relies on it:
//
//   - An item is synced before Put returns. That goes for a duplicate too, whose original may still wait for its sync.
//   - A dead letter is synced before AddDeadLetter returns, and thus before the record says that the call has ended.
//   - The records are synced before an item is removed, and before a reader learns their numbers.
//
// Nobody waits for the sync of a removal. If it is lost, the item is delivered again, and its record says that it has ended.
type embeddedServer struct {
	*embedded.Server
	store *Store
}

func (e embeddedServer) Attach(ctx context.Context) error {
	s := e.store
	for _, stream := range e.DamagedStreams() {
		if known := s.known[stream]; known != nil {
			known.countLoss()
		}
	}
	s.ItemStore = newEmbeddedCalls(s.calls, s.outcomes, e.Server)
	s.RecordStore = newEmbeddedRecords(s.outcomes, e.Server)
	s.DeadLetterStore = newEmbeddedLetters(s.deadLetters, e.Server)
	return e.Server.Attach(ctx, embedded.Streams{
		JetStream: s.js, Queue: s.calls.queue, CountDeliveries: s.calls.lanes.countLeases,
	})
}

// limitingBlocks wraps a lookUpFunc, so that the block that the server has loaded for the message counts against its limit.
func limitingBlocks(lookUp lookUpFunc, server *embedded.Server, name string) lookUpFunc {
	return func(ctx context.Context, w *window, stream jetstream.Stream, subject string) (*jetstream.RawStreamMsg, error) {
		defer server.LimitBlocks(name)
		return lookUp(ctx, w, stream, subject)
	}
}
