package queue

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// A call leaves the store only after what it has caused has entered: its callback, or the calls that its handler queues. So no
// lane may take all room. A lane may hold a multiple of the bytes that are still free, as a port of a network switch may of
// the shared buffer. A lane that is nearly empty may also use a reserve, so that the last stage of a pipeline can always go on.
type share int64

const (
	// newCallShare gives a lone function three quarters of the room.
	newCallShare share = 3
	// callbackShare is higher, so that accepted work goes first.
	callbackShare share = 7
	// wholeShare is for a weir that stops. No room becomes free then, and a call that cannot end would run again.
	wholeShare share = 1 << 16
)

const (
	// The reserve has room for a largest item of reserveLanes lanes, but is at most an eighth of the store.
	reserveLanes = 64
	// The usage is read again after usageMaxAge, or when this instance has added one of usageParts of the free bytes. While
	// a lane has no room, it is read after usageMinAge.
	usageMaxAge = time.Second
	usageMinAge = 20 * time.Millisecond
	usageParts  = 16
	// usageTimeout limits one read. Until the first succeeds, only the limits of the store itself apply.
	usageTimeout = time.Second
	// A lane is moving if an item has left it within movingTime.
	movingTime = 10 * time.Second
)

// errNoRoom is the ErrFull of a lane that has used its share.
var errNoRoom = fmt.Errorf("%w: the rest of the store is kept for other functions", ErrFull)

// Usage is what the items of a Store occupy, or its dead letters.
type Usage struct {
	// Items counts them by lane. Dead letters need not be counted while less than half of their room is used.
	Items map[Lane]int
	// MaxItems is the limit of one lane, or 0.
	MaxItems        int
	Bytes, MaxBytes int64
	// DiskFree is the disk's free space above its reserve, and may be negative. It is math.MaxInt64 if it is not known.
	DiskFree int64
}

// Reserve returns how many of a store's bytes only nearly empty lanes may use.
func Reserve(maxBytes int64, maxItemSize int) int64 {
	return min(maxBytes/8, reserveLanes*int64(maxItemSize))
}

// laneUsage is an estimate, because a store counts the items of a lane, but knows only the bytes of all.
type laneUsage struct {
	items int
	bytes int64
}

func (l *laneUsage) add(other laneUsage) { l.items, l.bytes = l.items+other.items, l.bytes+other.bytes }

type laneRoom struct {
	laneUsage
	// writing is being stored. unread has what the running read of the usage may not include.
	writing, unread laneUsage
	// meanSize is that of the items, as far as this instance has seen them. It is 0 if it has seen none.
	meanSize float64
	movedAt  time.Time
}

// roomKeeper divides the room for items, or that for dead letters, among the lanes. Instances need not agree: each reads
// what the store has.
type roomKeeper struct {
	store Store
	read  func(context.Context) (Usage, error)
	// sampleSize returns the size of one item of a lane, or 0.
	sampleSize func(context.Context, Lane) int
	// reading has an element while the usage is read.
	reading chan struct{}

	mu     sync.Mutex
	usage  Usage // zero if it is not known
	readAt time.Time
	// free is without the reserve. added was subtracted from it since readAt.
	free, reserve, added int64
	lanes                map[Lane]*laneRoom
}

func newRoomKeepers(store Store) (items, deadLetters *roomKeeper) {
	keeper := func(read func(context.Context) (Usage, error), sampleSize func(context.Context, Lane) int) *roomKeeper {
		return &roomKeeper{store: store, read: read, sampleSize: sampleSize, reading: make(chan struct{}, 1), lanes: map[Lane]*laneRoom{}}
	}
	items = keeper(store.ItemUsage, func(ctx context.Context, lane Lane) int {
		it, _ := store.OldestItem(ctx, lane, 0) // empty after an error
		return len(it.Data)
	})
	return items, keeper(store.DeadLetterUsage, func(ctx context.Context, lane Lane) int {
		if letters, _ := store.ListDeadLetters(ctx, lane, 0, 1); len(letters) > 0 {
			return len(letters[0].Data)
		}
		return 0
	})
}

// take claims room for an item. If there is some, the caller stores the item and then calls done.
func (k *roomKeeper) take(lane Lane, size int, s share) (done func(stored bool), ok bool) {
	item := laneUsage{1, int64(size)}
	k.mu.Lock()
	defer k.mu.Unlock()
	switch age, readAt := time.Since(k.readAt), k.readAt; {
	case readAt.IsZero(), k.usage.MaxBytes > 0 && k.added > max(k.free, k.reserve)/usageParts, age >= usageMinAge && !k.fits(lane, item.bytes, s):
		k.mu.Unlock()
		k.update(readAt)
		k.mu.Lock()
	case age >= usageMaxAge && len(k.reading) == 0:
		go k.update(readAt)
	}
	if !k.fits(lane, item.bytes, s) {
		return nil, false
	}
	l := k.lane(lane)
	if l.items == 0 || l.meanSize > 0 {
		l.meanSize += (float64(size) - l.meanSize) / float64(l.items+1)
	}
	k.count(l, item)
	l.writing.add(item)
	return func(stored bool) {
		k.mu.Lock()
		defer k.mu.Unlock()
		back := laneUsage{-1, -item.bytes}
		l.writing.add(back)
		if !stored {
			k.count(l, back)
		}
	}, true
}

// fits is the rule. The caller holds mu, as for count and lane.
func (k *roomKeeper) fits(lane Lane, size int64, s share) bool {
	l := k.lanes[lane]
	return k.usage.MaxBytes == 0 || l == nil || l.bytes <= k.reserve/reserveLanes || size <= k.free && l.bytes/int64(s) <= k.free
}

func (k *roomKeeper) count(l *laneRoom, item laneUsage) {
	l.add(item)
	l.unread.add(item)
	k.free, k.added = k.free-item.bytes, k.added+item.bytes
}

func (k *roomKeeper) lane(lane Lane) *laneRoom {
	if k.lanes[lane] == nil {
		k.lanes[lane] = &laneRoom{movedAt: time.Now()}
	}
	return k.lanes[lane]
}

// isMoving reports whether a wait for room in a lane is likely to succeed.
func (k *roomKeeper) isMoving(lane Lane) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return time.Since(k.lane(lane).movedAt) < movingTime
}

// update reads the usage, unless that was done after the given time.
func (k *roomKeeper) update(after time.Time) {
	k.reading <- struct{}{}
	defer func() { <-k.reading }()
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.readAt.After(after) {
		return
	}
	before := make(map[Lane]laneRoom, len(k.lanes))
	for lane, l := range k.lanes {
		l.unread = l.writing
		before[lane] = *l
	}
	k.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), usageTimeout)
	defer cancel()
	u, err := k.read(ctx)
	sampled := map[Lane]int{}
	for lane := range u.Items {
		// The sizes only matter in a store that is half full.
		if before[lane].meanSize == 0 && u.Bytes > min(u.MaxBytes-u.Bytes, u.DiskFree) && ctx.Err() == nil {
			sampled[lane] = k.sampleSize(ctx, lane)
		}
	}
	k.mu.Lock()
	k.readAt, k.added = time.Now(), 0
	if err != nil { // the write will report it
		return
	}
	for lane, size := range sampled {
		k.lane(lane).meanSize = float64(size)
	}
	for lane, l := range before {
		if u.Items[lane] < l.items-l.writing.items {
			k.lanes[lane].movedAt = k.readAt
		}
	}
	k.divide(u)
}

// divide attributes the bytes of the store to the lanes, by the number and the mean size of their items.
func (k *roomKeeper) divide(u Usage) {
	k.usage, k.reserve = u, Reserve(u.MaxBytes, k.store.MaxItemSize())
	k.free = min(u.MaxBytes-k.reserve-u.Bytes, u.DiskFree)
	weights, sum := make(map[Lane]float64, len(u.Items)), 0.0
	for lane, n := range u.Items {
		weights[lane] = float64(n) * max(1, k.lane(lane).meanSize)
		sum += weights[lane]
	}
	for lane, l := range k.lanes {
		l.laneUsage = laneUsage{u.Items[lane], int64(float64(u.Bytes) * weights[lane] / max(1, sum))}
		l.add(l.unread)
		k.free -= l.unread.bytes
		if l.items <= 0 {
			delete(k.lanes, lane)
		}
	}
}
