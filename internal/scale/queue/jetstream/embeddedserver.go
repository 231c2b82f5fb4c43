package jetstream

import (
	"context"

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

func (e embeddedServer) Attach(ctx context.Context) (parts, error) {
	s := e.store
	for _, stream := range e.DamagedStreams() {
		if known := s.known[stream]; known != nil {
			known.countLoss()
		}
	}
	streams := embedded.Streams{JetStream: s.js, Queue: s.calls.queue, CountDeliveries: s.calls.lanes.countLeases}
	if err := e.Server.Attach(ctx, streams); err != nil {
		return parts{}, err
	}
	return parts{
		ItemStore:       newEmbeddedCalls(s.calls, s.outcomes, e.Server),
		RecordStore:     newEmbeddedRecords(s.outcomes, e.Server),
		DeadLetterStore: newEmbeddedLetters(s.deadLetters, e.Server),
	}, nil
}

func (e embeddedServer) MaxDeliveries() int64 { return e.Limits().DeliveriesPerLane }
