package jetstream

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// idleTimeout is how long a lane is empty before its consumer is deleted to free memory.
	idleTimeout = 10 * time.Minute
	// cleanupInterval is the time between two searches for idle consumers.
	cleanupInterval = time.Minute
)

// lanes has the lanes that this instance uses.
type lanes struct {
	sync.Mutex
	known map[storage.Lane]*laneState
}

type laneState struct {
	// RWMutex is locked for reading during requests to the consumer, and for writing while the
	// consumer is deleted.
	sync.RWMutex
	creating sync.Mutex
	ready    atomic.Bool
	leases   leases
	// ackSubject is that of the last delivery with a Receipt.
	ackSubject atomic.Pointer[string]
	// maxBatch is the server's limit of items in one request, or 0.
	maxBatch atomic.Int64
	// maxDeliveries is the consumer's limit of items that are delivered and not acknowledged, or -1.
	maxDeliveries atomic.Int64
	// forgotten is an item that the server does not seem to deliver, see redeliverSkippedItems.
	forgotten atomic.Uint64
	// unservedThrough is the queue's last sequence number when the lane was last unserved.
	unservedThrough atomic.Uint64
}

func (l *lanes) get(lane storage.Lane) *laneState {
	l.Lock()
	defer l.Unlock()
	state := l.known[lane]
	if state == nil {
		state = &laneState{}
		l.known[lane] = state
	}
	return state
}

// countLeases returns how many items of all lanes are running or delayed in this instance.
func (l *lanes) countLeases() (n int64) {
	l.Lock()
	defer l.Unlock()
	for _, state := range l.known {
		n += state.leases.len()
	}
	return n
}

const consumerPrefix = "lane-"

// consumerName returns the name of a lane's consumer. It must not contain dots.
func consumerName(lane storage.Lane) string {
	sum := sha256.Sum256([]byte(lane))
	return consumerPrefix + hex.EncodeToString(sum[:16])
}

func (s *callStream) consumerConfig(lane storage.Lane) jetstream.ConsumerConfig {
	return jetstream.ConsumerConfig{
		Durable:       consumerName(lane),
		FilterSubject: s.subject(lane),
		DeliverPolicy: jetstream.DeliverAllPolicy,
		AckPolicy:     jetstream.AckExplicitPolicy,
		AckWait:       s.cfg.Lease,
		MaxDeliver:    -1,
		MaxAckPending: int(s.backend.MaxDeliveries()),
		MaxWaiting:    4096, // requests of all instances together
		MemoryStorage: s.traits.consumersInMemory,
	}
}

// ensureLane creates the consumer of a lane, or updates its limit. The caller has locked state for reading.
func (s *callStream) ensureLane(ctx context.Context, lane storage.Lane, state *laneState) error {
	isCurrent := func() bool {
		return state.ready.Load() && state.maxDeliveries.Load() == s.backend.MaxDeliveries()
	}
	if isCurrent() {
		return nil
	}
	state.creating.Lock()
	defer state.creating.Unlock()
	if isCurrent() {
		return nil
	}
	maxDeliveries := s.backend.MaxDeliveries()
	c, err := s.createConsumer(ctx, lane)
	if err != nil {
		return err
	}
	state.maxBatch.Store(int64(c.CachedInfo().Config.MaxRequestBatch))
	state.maxDeliveries.Store(maxDeliveries)
	state.ready.Store(true)
	return nil
}

// Backlogs implements storage.Store.
func (s *callStream) Backlogs(ctx context.Context) (map[storage.Lane]storage.Backlog, error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	before := s.knownQueue.position()
	info, err := retry(ctx, s.session, func(ctx context.Context) (*jetstream.StreamInfo, error) {
		return s.queue.Info(ctx, jetstream.WithSubjectFilter(s.cfg.Name+".q.>"))
	})
	if err != nil {
		return nil, natserr.Wrap("count the lanes", err)
	}
	s.observeStream(before, info)
	all := make(map[storage.Lane]storage.Backlog, len(info.State.Subjects))
	for subject, n := range info.State.Subjects {
		all[s.laneOf(subject)] = storage.Backlog{Items: int(n)}
	}
	s.lanes.clearLeasesOfEmptyLanes(all)
	var unclear []storage.Lane
	var incomplete []*jetstream.ConsumerInfo
	count := func(c *jetstream.ConsumerInfo) {
		lane := s.laneOf(c.Config.FilterSubject)
		b, ok := all[lane]
		if c.NumAckPending+int(c.NumPending) < b.Items {
			incomplete = append(incomplete, c)
		}
		if !ok || c.NumAckPending == 0 {
			return
		}
		leased, expired := s.lanes.get(lane).leases.count(time.Now())
		// After a server was killed, NumAckPending can include deleted items. They must not hide the undelivered ones.
		b.Delivered = max(min(c.NumAckPending, b.Items-int(c.NumPending))-expired, 0)
		if most := s.backend.MaxDeliveries(); most > 0 && int64(c.NumAckPending) >= most {
			b.Withheld = int(c.NumPending)
		}
		all[lane] = b
		if expired == 0 && c.NumPending == 0 && c.NumAckPending > leased {
			unclear = append(unclear, lane)
		}
	}
	switch {
	case len(all) == 0:
		return all, nil
	case len(all)*consumerListCostFactor < info.State.Consumers:
		err = s.eachLaneConsumer(ctx, all, count)
	default:
		err = s.eachConsumer(ctx, count)
	}
	if err == nil {
		err = s.subtractExpired(ctx, unclear, all)
	}
	if err == nil {
		err = s.redeliverSkippedItems(ctx, incomplete)
	}
	if err != nil {
		return nil, natserr.Wrap("count what is delivered", err)
	}
	return all, nil
}

// subtractExpired finds expired items of other instances, which were killed. If a request for a
// single byte fails because the next item is larger, there is an item to deliver.
func (s *callStream) subtractExpired(ctx context.Context, lanes []storage.Lane, all map[storage.Lane]storage.Backlog) error {
	for _, lane := range lanes {
		_, status, err := s.pull(ctx, lane, newPullRequest(1, 1, 0))
		if err != nil {
			return err
		}
		if b := all[lane]; status == pullItemTooLarge && b.Delivered > 0 {
			b.Delivered--
			all[lane] = b
		}
	}
	return nil
}

// redeliverSkippedItems finds items that are stored, but will not be delivered, because their consumer treats
// them as acknowledged. That happens rarely, after a server was killed. consumers know fewer items than their
// lanes have. A new consumer delivers all items. An item may also have been stored or removed at this moment,
// so it counts as forgotten only if the next call finds it again.
func (s *callStream) redeliverSkippedItems(ctx context.Context, consumers []*jetstream.ConsumerInfo) error {
	for _, c := range consumers {
		lane := s.laneOf(c.Config.FilterSubject)
		oldest, err := s.getMsg(ctx, s.queue, 1, jetstream.WithGetMsgSubject(s.subject(lane)))
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			continue
		} else if err != nil {
			return err
		}
		state := s.lanes.get(lane)
		isForgotten := func(c *jetstream.ConsumerInfo) bool {
			return oldest.Sequence <= c.AckFloor.Stream || c.NumAckPending == 0 && c.NumPending == 0
		}
		if !isForgotten(c) || state.forgotten.Swap(oldest.Sequence) != oldest.Sequence {
			continue
		}
		s.log.Warn("the NATS server does not deliver a stored item; creating its consumer again", "lane", string(lane), "item", oldest.Sequence)
		state.Lock()
		err = s.deleteConsumer(ctx, lane, state, isForgotten)
		state.Unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// clearLeasesOfEmptyLanes removes the leases of empty lanes.
func (l *lanes) clearLeasesOfEmptyLanes(backlogs map[storage.Lane]storage.Backlog) {
	l.Lock()
	defer l.Unlock()
	for lane, state := range l.known {
		if backlogs[lane].Items == 0 {
			state.leases.clear()
		}
	}
}

// consumerListCostFactor: listing this many consumers takes as long as a request for a single one.
const consumerListCostFactor = 64

func (s *callStream) eachLaneConsumer(ctx context.Context, all map[storage.Lane]storage.Backlog, do func(*jetstream.ConsumerInfo)) error {
	for lane := range all {
		c, err := s.queue.Consumer(ctx, consumerName(lane))
		if errors.Is(err, jetstream.ErrConsumerNotFound) {
			continue // no instance has fetched from it yet
		} else if err != nil {
			return err
		}
		do(c.CachedInfo())
	}
	return nil
}

func (s *callStream) eachConsumer(ctx context.Context, do func(*jetstream.ConsumerInfo)) error {
	list := s.queue.ListConsumers(ctx)
	for c := range list.Info() {
		do(c)
	}
	return list.Err()
}

// cleanUpConsumers regularly deletes the consumers of unused lanes.
func (s *callStream) cleanUpConsumers(ctx context.Context) {
	empty := map[storage.Lane]time.Time{}
	for wait.Sleep(ctx, cleanupInterval) == nil {
		if err := s.deleteIdleConsumers(ctx, time.Now(), empty); err != nil && ctx.Err() == nil {
			s.log.Warn("unused consumers not deleted", "error", err)
		}
	}
}

// deleteIdleConsumers deletes the consumers of lanes that were empty for idleTimeout. It updates
// empty, which has the time since when each lane is empty.
func (s *callStream) deleteIdleConsumers(ctx context.Context, now time.Time, empty map[storage.Lane]time.Time) error {
	backlogs, err := s.Backlogs(ctx)
	if err != nil {
		return err
	}
	idle := map[storage.Lane]bool{}
	err = s.eachConsumer(ctx, func(c *jetstream.ConsumerInfo) {
		lane := s.laneOf(c.Config.FilterSubject)
		_, hasItems := backlogs[lane]
		idle[lane] = !hasItems && isIdle(c)
	})
	if err != nil {
		return err
	}
	for lane := range empty {
		if !idle[lane] {
			delete(empty, lane)
		}
	}
	for lane := range idle {
		if !idle[lane] {
			continue
		}
		if since, known := empty[lane]; !known {
			empty[lane] = now
		} else if now.Sub(since) >= idleTimeout {
			delete(empty, lane)
			if err := s.deleteUnusedConsumer(ctx, lane, isIdle); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteUnusedConsumer deletes the consumer of a lane if the condition is true, unless it is in use. If another
// instance fetches an item at the same moment, the item is delivered again.
func (s *callStream) deleteUnusedConsumer(ctx context.Context, lane storage.Lane, condition func(*jetstream.ConsumerInfo) bool) error {
	state := s.lanes.get(lane)
	if !state.TryLock() {
		return nil
	}
	defer state.Unlock()
	return s.deleteConsumer(ctx, lane, state, condition)
}

func isIdle(c *jetstream.ConsumerInfo) bool {
	return c.NumAckPending == 0 && c.NumPending == 0 && c.NumWaiting == 0
}

// deleteConsumer deletes the consumer of a lane if the condition is still true. The caller has locked
// state for writing.
func (s *callStream) deleteConsumer(ctx context.Context, lane storage.Lane, state *laneState, condition func(*jetstream.ConsumerInfo) bool) error {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	c, err := s.queue.Consumer(ctx, consumerName(lane))
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	if !condition(c.CachedInfo()) {
		return nil
	}
	state.ready.Store(false)
	if err := s.queue.DeleteConsumer(ctx, consumerName(lane)); err != nil && !errors.Is(err, jetstream.ErrConsumerNotFound) {
		return err
	}
	return nil
}
