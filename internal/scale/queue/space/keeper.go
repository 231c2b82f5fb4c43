package space

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Share limits the size of a lane, as a multiple of the store's free bytes. Network switches divide a shared buffer among
// their ports in the same way (dynamic thresholds).
//
// A call leaves the store only after its callback, or the calls that its handler queues, have been stored. A lane that
// filled the store would therefore deadlock. A nearly empty lane may also use a reserve, so that the last stage of a
// pipeline can always make progress.
type Share int64

const (
	// NewCallShare lets a single function use 15/16 of the space. Several full lanes converge to equal parts as their calls
	// end.
	NewCallShare Share = 15
	// CallbackShare is higher, so that accepted work goes first.
	CallbackShare Share = 31
	// ResendShare is for dead letters that are sent again. When the dead letters are full, failed calls stay in their lane, and
	// can use up its other shares. Resending makes room for them among the dead letters, so it must still be possible then.
	ResendShare Share = 255
	// WholeShare applies during shutdown. No more space is freed then, and a call whose callback does not fit would run
	// again.
	WholeShare Share = 1 << 16
)

const (
	// A lane with fewer than fewItems may exceed Usage.MaxTotal, as it may use the reserve.
	fewItems = 64
	// itemOverhead is about what a store adds to an item.
	itemOverhead = 150
	// The usage is read again after usageMaxAge, or when this instance has added 1/usageParts of the free bytes. While
	// a lane has no space or the disk is filling, it is read after usageMinAge.
	usageMaxAge = time.Second
	usageMinAge = 20 * time.Millisecond
	usageParts  = 16
	// usageTimeout limits one read. Until the first succeeds, only the limits of the store itself apply.
	usageTimeout = time.Second
	// A lane is moving if an item has left it within movingTime.
	movingTime = 10 * time.Second
)

// ErrShareUsed is the storage.ErrFull of a lane that has used its share.
var ErrShareUsed = fmt.Errorf("%w: the rest of the store is kept for other functions", storage.ErrFull)

// amount is a number of items with their size.
type amount struct{ items, bytes int64 }

func (a *amount) add(other amount) { a.items, a.bytes = a.items+other.items, a.bytes+other.bytes }

type laneSpace struct {
	items int64
	// writing has the items that are being stored. unread has those that the latest read of the usage may have missed.
	writing, unread amount
	// seen is what this instance has added since the lane was last empty.
	seen amount
	// lastSize is the size of the last item that this instance has tried to add, or 0.
	lastSize int64
	movedAt  time.Time
}

// Keeper divides the space for items, or that for dead letters, among the lanes. Instances need not agree: each reads
// what the store has.
type Keeper struct {
	maxItemSize func() int
	read        func(context.Context) (storage.Usage, error)
	// reading has an element while the usage is read.
	reading chan struct{}

	mu     sync.Mutex
	usage  storage.Usage // zero if it is not known
	readAt time.Time
	// reserve is the result of Reserve. added counts the bytes from this instance that usage may not include yet, and
	// addedAtRead is its value at readAt.
	reserve, added, addedAtRead int64
	lanes                       map[storage.Lane]*laneSpace
}

// NewKeeper returns a Keeper for what read measures. Both arguments are methods of a storage.Store.
func NewKeeper(maxItemSize func() int, read func(context.Context) (storage.Usage, error)) *Keeper {
	return &Keeper{maxItemSize: maxItemSize, read: read, reading: make(chan struct{}, 1), lanes: map[storage.Lane]*laneSpace{}}
}

// Take claims space for an item. If there is some, the caller stores the item and then calls done.
func (k *Keeper) Take(lane storage.Lane, size int, s Share) (done func(stored bool), ok bool) {
	item := amount{1, int64(size)}
	k.mu.Lock()
	defer k.mu.Unlock()
	hasGrown := k.usage.MaxBytes > 0 && k.added-k.addedAtRead > max(k.free(), k.reserve)/usageParts
	isTight := k.usage.DiskFree < k.usage.DiskReserve || !k.fits(k.lane(lane), item.bytes, s)
	switch age, readAt := time.Since(k.readAt), k.readAt; {
	case readAt.IsZero(), hasGrown, isTight && age >= usageMinAge:
		k.mu.Unlock()
		k.update(readAt)
		k.mu.Lock()
	case age >= usageMaxAge && len(k.reading) == 0:
		go k.update(readAt)
	}
	l := k.lane(lane)
	l.lastSize = item.bytes
	if !k.fits(l, item.bytes, s) {
		return nil, false
	}
	k.count(l, item)
	l.writing.add(item)
	return func(stored bool) {
		k.mu.Lock()
		defer k.mu.Unlock()
		back := amount{-1, -item.bytes}
		l.writing.add(back)
		if !stored {
			k.count(l, back)
		}
	}, true
}

// fits reports whether a lane may take another item of the given size. The store does not know the bytes of a single
// lane, so they are estimated: its items are assumed to be as large as the new one, unless this instance has seen that
// they are smaller. A small call can therefore fit while large ones wait. The caller holds mu, as for the methods
// up to lane.
func (k *Keeper) fits(l *laneSpace, size int64, s Share) bool {
	held := min(l.items*size, l.seen.bytes+max(0, l.items-l.seen.items)*size)
	held = min(held+l.items*itemOverhead, k.usage.Bytes+k.added)
	switch {
	case k.usage.MaxBytes == 0:
		return true
	case s == NewCallShare && k.usage.DiskFree < -k.usage.DiskReserve/2:
		return false // the rest of the disk is for the results of accepted calls
	case !k.fitsMemory(l, s):
		return false
	}
	return held <= k.reserve/storage.ReserveLanes || size <= k.free() && held/int64(s) <= k.free()
}

// fitsMemory applies the share to Usage.MaxTotal.
func (k *Keeper) fitsMemory(l *laneSpace, s Share) bool {
	if k.usage.MaxTotal == 0 || l.items < fewItems {
		return true
	}
	return l.items/int64(s) < int64(k.usage.MaxTotal)-k.totalItems()
}

func (k *Keeper) totalItems() (items int64) {
	for _, l := range k.lanes {
		items += l.items
	}
	return items
}

// free returns the free bytes, not counting the reserve.
func (k *Keeper) free() int64 {
	return min(k.usage.MaxBytes-k.reserve-k.usage.Bytes, k.usage.DiskFree) - k.added
}

func (k *Keeper) count(l *laneSpace, item amount) {
	l.unread.add(item)
	l.seen.add(item)
	l.items, k.added = l.items+item.items, k.added+item.bytes
}

func (k *Keeper) lane(lane storage.Lane) *laneSpace {
	if k.lanes[lane] == nil {
		k.lanes[lane] = &laneSpace{movedAt: time.Now()}
	}
	return k.lanes[lane]
}

// Ahead returns at most how much precedes a new item in a lane.
func (k *Keeper) Ahead(lane storage.Lane) storage.Ahead {
	k.mu.Lock()
	defer k.mu.Unlock()
	return storage.Ahead{Items: k.lane(lane).items, Bytes: k.usage.Bytes + k.added}
}

// isMoving reports whether a wait for space in a lane is likely to succeed.
func (k *Keeper) isMoving(lane storage.Lane) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.lane(lane)
	return l.items > 0 && time.Since(l.movedAt) < movingTime
}

// update reads the usage, unless that was done after the given time.
func (k *Keeper) update(after time.Time) {
	k.reading <- struct{}{}
	defer func() { <-k.reading }()
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.readAt.After(after) {
		return
	}
	for _, l := range k.lanes {
		l.unread = l.writing
	}
	k.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), usageTimeout)
	defer cancel()
	u, err := k.read(ctx)
	k.mu.Lock()
	if err == nil { // otherwise the write will report it
		k.setUsage(u)
	}
	k.readAt, k.addedAtRead = time.Now(), k.added
}

func (k *Keeper) setUsage(u storage.Usage) {
	k.usage, k.reserve, k.added = u, storage.Reserve(u.MaxBytes, k.maxItemSize()), 0
	for lane := range u.Items {
		k.lane(lane)
	}
	for lane, l := range k.lanes {
		items := int64(u.Items[lane]) + l.unread.items
		if items < l.items {
			l.movedAt = time.Now()
		}
		l.items, k.added = items, k.added+l.unread.bytes
		if items <= 0 {
			delete(k.lanes, lane)
		}
	}
}

// nearlyFullShare is NewCallShare with a margin, because a moving lane has some space most of the time.
const nearlyFullShare = NewCallShare * 2 / 3

// LacksMemory reports whether a full lane has met Usage.MaxTotal.
func (k *Keeper) LacksMemory(lane storage.Lane) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !k.fitsMemory(k.lane(lane), nearlyFullShare)
}

// FullLanes returns the lanes that have nearly used their share.
func (k *Keeper) FullLanes() (full []storage.Lane) {
	k.update(time.Now().Add(-usageMinAge))
	k.mu.Lock()
	defer k.mu.Unlock()
	items := k.totalItems()
	for lane, l := range k.lanes {
		if l.items > 0 && !k.fits(l, cmp.Or(l.lastSize, k.usage.Bytes/items), nearlyFullShare) {
			full = append(full, lane)
		}
	}
	slices.Sort(full)
	return full
}
