package jetstream

import (
	"context"
	"sync"

	"github.com/nats-io/nats.go/jetstream"
)

// redeliveryDetector finds items that the server may have delivered before without remembering it. The
// server saves its deliveries ten times a second, so a killed server loses the latest ones. After
// each reconnection the server may have been killed. The queue checks the record of a redelivered
// item; otherwise a call that has ended would run again.
//
// After a restart of the embedded server all items are delivered again at once, because nobody can be working
// on them. A delayed item then arrives early, and the queue delays it again. Shortening the leases instead
// would also change the times of delayed items, which could then wait for minutes.
type redeliveryDetector struct {
	mu      sync.Mutex
	lastSeq uint64 // items up to this one may have been delivered
	// connection is the connection for which lastSeq is valid.
	connection uint64
}

// reconnectCount returns the number of reconnections, which identifies the connection.
func (s *session) reconnectCount() uint64 { return s.conn.Stats().Reconnects }

// updateLastSeqAfterReconnect updates lastSeq after a reconnection.
func (s *callStream) updateLastSeqAfterReconnect(ctx context.Context) error {
	r, connection := &s.redelivery, s.reconnectCount()
	r.mu.Lock()
	known := r.connection == connection
	r.mu.Unlock()
	if known {
		return nil
	}
	info, err := retry(ctx, s.session, func(ctx context.Context) (*jetstream.StreamInfo, error) { return s.queue.Info(ctx) })
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.connection, r.lastSeq = connection, info.State.LastSeq
	return nil
}

// maybeRedelivered reports whether an item may have been delivered before, even if the server says
// that it was not.
func (s *callStream) maybeRedelivered(seq uint64) bool {
	s.redelivery.mu.Lock()
	defer s.redelivery.mu.Unlock()
	return seq <= s.redelivery.lastSeq || s.redelivery.connection != s.reconnectCount()
}
