package jetstream

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// minNoncesToPrune is the number of a lane's nonces from which those of ended calls are dropped.
	minNoncesToPrune = 4096
	// endOfQueue stands for the number of the last item, including those that are still on their way to the server.
	endOfQueue = math.MaxUint64
	// defaultShortLane is nonceIndex.shortLane. So many calls are read in a few seconds.
	defaultShortLane = 10_000
	// shortLaneBytes is the same limit for large calls.
	shortLaneBytes = 64 << 20
	// maxParallelPuts is the number of values of a nonce's first byte.
	maxParallelPuts = 256
)

// nonceIndex finds the queued calls of PutOnce. The server would keep a message ID for all of Config.Window, also after its
// call has ended, and a million of them take a quarter of the chart's memory.
type nonceIndex struct {
	// lastAtOpen is the number of the last item that an earlier process has stored.
	lastAtOpen uint64
	// A call behind shortLane others gets a message ID all the same, so that only the start of a lane must be read after a restart.
	shortLane int
	// putting makes calls with the same nonce take turns. Its index is the first byte of the nonce.
	putting [maxParallelPuts]sync.Mutex
	// ended finds the calls that have left the queue.
	ended nonceSearch

	mu    sync.Mutex
	lanes map[storage.Lane]*laneNonces
}

// laneNonces has the calls of a lane that are queued and younger than Config.Window, and some that no longer are.
type laneNonces struct {
	store *embeddedCalls
	lane  storage.Lane

	mu      sync.Mutex
	calls   map[storage.Nonce]storedCall
	lastSeq uint64
	// calls may lack the items with numbers above unreadAfter and up to unreadThrough: those of an earlier process, and
	// those that were stored although Put has failed.
	unreadAfter, unreadThrough uint64
	// read counts the items that were found there. If the rest was left out, all calls need IDs until idsUntil.
	read, readBytes int
	idsUntil        time.Time

	// refusals and refusalLog limit the work of refuse.
	refusals, refusalLog rate.Sometimes

	pruneAt int
	idle    *time.Timer // frees calls when all have expired
}

type storedCall struct {
	seq     uint64
	expires int64 // in Unix nanoseconds
}

func (s *embeddedCalls) CanPutOnce() bool { return true }

func (s *embeddedCalls) PutOnce(ctx context.Context, lane storage.Lane, call []byte, nonce storage.Nonce, ahead storage.Ahead) (seq uint64, duplicate bool, err error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	seq, duplicate, err = s.putOnceUnsynced(ctx, lane, call, nonce, ahead)
	if err != nil {
		return 0, false, err
	}
	return seq, duplicate, s.commitItems(ctx)
}

func (s *embeddedCalls) putOnceUnsynced(ctx context.Context, lane storage.Lane, call []byte, nonce storage.Nonce, ahead storage.Ahead) (seq uint64, duplicate bool, err error) {
	turn := &s.nonces.putting[nonce[0]]
	turn.Lock()
	defer turn.Unlock()
	// A call gets its record before it leaves the queue, so in this order one of the two searches finds it.
	queued := s.noncesOf(lane)
	seq, lastSeq, needsID, err := queued.find(ctx, nonce)
	if seq != 0 || err != nil {
		return seq, err == nil, err
	}
	if id, err := s.nonces.ended.find(ctx, nonce); !errors.Is(err, storage.ErrNotFound) {
		return id.Seq, err == nil, err
	}
	key := ""
	if needsID || ahead.Items >= int64(s.nonces.shortLane) || ahead.Bytes >= shortLaneBytes {
		key = nonce.String()
	}
	if key != "" && s.server.Limits().TooManyKeys {
		return 0, false, queued.refuse()
	}
	seq, duplicate, err = s.putUnsynced(ctx, lane, call, key)
	queued.mu.Lock()
	defer queued.mu.Unlock()
	if err != nil {
		queued.markUnread(lastSeq)
		return 0, false, err
	}
	queued.add(nonce, seq, time.Now())
	return seq, duplicate, nil
}

func (s *embeddedCalls) noncesOf(lane storage.Lane) *laneNonces {
	s.nonces.mu.Lock()
	defer s.nonces.mu.Unlock()
	l := s.nonces.lanes[lane]
	if l == nil {
		l = &laneNonces{store: s, lane: lane, lastSeq: s.nonces.lastAtOpen, unreadThrough: s.nonces.lastAtOpen}
		l.refusals.Interval = time.Second
		l.refusalLog.Interval = evictionLogInterval
		l.prune(0)
		l.idle = time.AfterFunc(s.cfg.Window, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.prune(0)
		})
		s.nonces.lanes[lane] = l
	}
	return l
}

// find returns the number of a call, or 0. Each item that is stored from now on gets a number above lastSeq.
func (l *laneNonces) find(ctx context.Context, nonce storage.Nonce) (seq, lastSeq uint64, needsID bool, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.readUnread(ctx, time.Now().Add(-l.store.cfg.Window)); err != nil {
		return 0, 0, false, fmt.Errorf("read the keys of queued calls: %w", err)
	}
	if len(l.calls) >= l.pruneAt {
		switch oldest, err := l.store.OldestItem(ctx, l.lane, 0); {
		case err == nil:
			l.prune(oldest.Seq)
		case errors.Is(err, storage.ErrNotFound):
			l.prune(endOfQueue)
		}
	}
	return l.calls[nonce].seq, l.lastSeq, len(l.calls) >= l.store.nonces.shortLane || time.Now().Before(l.idsUntil), nil
}

// refuse returns the error for a call whose message ID has no room. The next find prunes, and so notices a lane that has become short.
func (l *laneNonces) refuse() error {
	l.refusals.Do(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.pruneAt = 0
	})
	l.refusalLog.Do(func() {
		l.store.log.Warn("weir has no memory for the keys of more queued records, so a dataset waits until its queue is short; to queue more at once, "+l.store.cfg.MemoryRemedy, "lane", string(l.lane))
	})
	return fmt.Errorf("put into %s: %w: there is no memory for further keys", l.lane, storage.ErrFull)
}

// The following methods require l.mu.

func (l *laneNonces) add(nonce storage.Nonce, seq uint64, stored time.Time) {
	l.calls[nonce], l.lastSeq = storedCall{seq, stored.Add(l.store.cfg.Window).UnixNano()}, max(l.lastSeq, seq)
	l.idle.Reset(l.store.cfg.Window)
}

// prune drops the calls that have expired, or have numbers below oldest. It makes a new map, because maps do not shrink.
func (l *laneNonces) prune(oldest uint64) {
	kept, now := map[storage.Nonce]storedCall{}, time.Now().UnixNano()
	for nonce, c := range l.calls {
		if c.seq >= oldest && c.expires > now {
			kept[nonce] = c
		}
	}
	l.calls, l.pruneAt = kept, max(minNoncesToPrune, len(kept)*3/2)
}

func (l *laneNonces) markUnread(after uint64) {
	if l.unreadAfter < l.unreadThrough {
		after = min(after, l.unreadAfter)
	}
	l.unreadAfter, l.unreadThrough, l.read, l.readBytes = after, endOfQueue, 0, 0
}

// readUnread adds the missing calls. It skips those before since in growing steps. After an error, it can go on.
func (l *laneNonces) readUnread(ctx context.Context, since time.Time) error {
	s := l.store
	if l.unreadThrough == endOfQueue {
		if !s.awaitEarlierPublishes(ctx, s.subject(l.lane)) {
			return storage.ErrUnavailable
		}
		last, _, err := s.LastSequences(ctx)
		if err != nil {
			return err
		}
		l.unreadThrough, l.lastSeq = last, last
	}
	for skip := uint64(0); l.unreadAfter < l.unreadThrough; {
		switch it, err := s.OldestItem(ctx, l.lane, l.unreadAfter+skip); {
		case err != nil && !errors.Is(err, storage.ErrNotFound):
			return err
		case err == nil && it.Stored.Before(since):
			l.unreadAfter, skip = it.Seq, 2*skip+1
		case skip > 0:
			skip /= 4
		case err != nil:
			l.unreadAfter = l.unreadThrough
		default:
			l.addUnread(it)
		}
	}
	return nil
}

func (l *laneNonces) addUnread(it storage.Item) {
	l.unreadAfter = it.Seq
	if m, err := storage.Decode(it.Data); err == nil && m.Keyed {
		l.add(m.Nonce, it.Seq, it.Stored)
	}
	l.read, l.readBytes = l.read+1, l.readBytes+len(it.Data)
	if l.read > l.store.nonces.shortLane+maxParallelPuts || l.readBytes > 2*shortLaneBytes { // all later calls have IDs
		l.unreadAfter, l.idsUntil = l.unreadThrough, time.Now().Add(l.store.cfg.Window)
	}
}
