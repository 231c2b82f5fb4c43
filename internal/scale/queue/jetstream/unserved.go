package jetstream

import (
	"slices"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

var _ storage.ConsumerKeeper = (*Store)(nil)

// SetUnservedLanes implements storage.ConsumerKeeper. Only external servers limit the consumers.
func (s *Store) SetUnservedLanes(lanes []storage.Lane) {
	if !s.traits.isShared {
		return
	}
	// From now on, any instance may delete their consumers, and with them the knowledge of earlier deliveries.
	for _, lane := range lanes {
		s.calls.lanes.get(lane).unservedThrough.Store(s.knownQueue.position().lastSeq)
	}
	s.calls.unserved.Store(&lanes)
}

// isSpare reports whether another lane may have a consumer's place: its lane is empty, or it is unserved and has had no
// delivery for a lease. By then, a call that still runs is claimed by its instance, and does not start twice.
func (s *callStream) isSpare(c *jetstream.ConsumerInfo) bool {
	if isIdle(c) {
		return true
	}
	unserved := s.unserved.Load()
	if unserved == nil || !slices.Contains(*unserved, s.laneOf(c.Config.FilterSubject)) {
		return false
	}
	isQuiet := c.Delivered.Last == nil || c.TimeStamp.Sub(*c.Delivered.Last) > s.cfg.Lease
	return isQuiet && c.NumWaiting == 0
}
