package memory

import (
	"context"
	"sync/atomic"
	"time"
)

const (
	// A release wakes the first waiter of its own account. For the room that others free, that waiter looks at growing intervals.
	minPollInterval = time.Millisecond
	maxPollInterval = 50 * time.Millisecond
	// socketWeight is how many times the buffers of sockets count when a new request asks for room. Long transfers enlarge
	// these buffers later, and would be cut if new requests had taken that room.
	socketWeight = 3
	// Caches can fill all free memory, and give it back only under pressure. Requests, and the first call of each function, may
	// therefore exceed the budget by 1/overdraftDivisor of the limit.
	overdraftDivisor = 32
)

// Account is what one function holds of one Kind.
type Account struct {
	budget        *Budget
	kind          Kind
	heap, sockets atomic.Int64
	// turn has an element while the first of the waiters looks for room.
	turn    chan struct{}
	waiters atomic.Int64
	// released has an element if a reservation was released since a waiter last looked for room.
	released chan struct{}
}

// NewAccount returns an empty account. It needs no cleanup.
func (b *Budget) NewAccount(k Kind) *Account {
	return &Account{budget: b, kind: k, turn: make(chan struct{}, 1), released: make(chan struct{}, 1)}
}

// Used returns the bytes of the account's reservations.
func (a *Account) Used() int64 { return a.heap.Load() + a.sockets.Load() }

// Budget returns the budget that the account draws on.
func (a *Account) Budget() *Budget { return a.budget }

// HasWaiters reports whether a reservation waits for room.
func (a *Account) HasWaiters() bool { return a.waiters.Load() > 0 }

// Room returns how many more bytes the account may hold. It is negative if it holds too many.
func (a *Account) Room() int64 {
	used := a.Used()
	if rules[a.kind].weighsSockets {
		used = a.heap.Load() + socketWeight*a.sockets.Load()
	}
	return a.roomBeside(used)
}

// roomBeside returns the Room of the account if it holds used bytes. Each added byte is also one free byte less, so the room
// is the x for which used+x is percentOfFree of free-x.
func (a *Account) roomBeside(used int64) int64 {
	r := &rules[a.kind]
	room := (r.percentOfFree*a.budget.freeFor(a.kind) - 100*used) / (r.percentOfFree + 100)
	return min(room, r.accountLimit()-used)
}

// freeFor returns how many bytes are free both in the budget and in the pool of a kind.
func (b *Budget) freeFor(k Kind) int64 {
	r := &rules[k]
	m := b.measured.Load()
	size := m.size
	if r.leavesStoreRoom && b.cfg.CachesWrites {
		size -= min(storeWorkingSet, size/2)
	}
	pool := r.poolPercent * (m.size + m.Sockets) / 100
	inPool := b.byKind[k].Load()
	free := min(size-b.reserved(m), pool-inPool)
	if r.mayOverdraw {
		return max(free, m.Limit/overdraftDivisor-inPool)
	}
	return free
}

// Fits returns how many more reservations of this many bytes there is room for. Accepted work must go on even if it is too large
// for its share, so an empty account gets one reservation of any size. If the overdraft is used up too, only one account of
// the kind does at a time.
func (a *Account) Fits(bytes int64) int {
	if n := a.Room() / max(1, bytes); n > 0 {
		return int(min(n, 1<<30))
	}
	if a.Used() > 0 {
		return 0
	}
	b := a.budget
	if m := b.measured.Load(); b.reserved(m) < m.size+m.Limit/overdraftDivisor || b.byKind[a.kind].Load() == 0 {
		return 1
	}
	return 0
}

// CountHold records for the metric and the Notice that work of this many bytes has found no room. Work that mostBytes has
// stopped is not counted, because a higher memory limit would not help it.
func (a *Account) CountHold(bytes int64) {
	if r := &rules[a.kind]; r.work != unreported && a.Used()+bytes <= r.accountLimit() {
		a.budget.holds[r.work].Add(1)
	}
}

// Reservation is the memory that one request or call holds. It is safe for concurrent use. Without an Account, it can only be released.
type Reservation struct {
	Account       *Account
	heap, sockets atomic.Int64
}

// Add adds memory that is in use already, or gives some back if s is negative.
func (r *Reservation) Add(s Size) {
	s = r.Account.budget.charged(s)
	r.heap.Add(s.Heap)
	r.sockets.Add(s.Sockets)
	r.Account.add(s)
}

func (a *Account) add(s Size) {
	b := a.budget
	a.heap.Add(s.Heap)
	b.heap.Add(s.Heap)
	b.byKind[a.kind].Add(s.Heap + s.Sockets)
	if s.Sockets != 0 {
		a.sockets.Add(s.Sockets)
		b.sockets.Add(s.Sockets)
	}
}

// TryAdd adds s if there is room for it.
func (r *Reservation) TryAdd(s Size) (added bool) { return r.addWithin(s, r.Account.Room()) }

// TryGrow is TryAdd for a request that has begun. Only half of what the account holds counts against it, so it can still grow
// when new requests are rejected.
func (r *Reservation) TryGrow(s Size) (added bool) {
	return r.addWithin(s, r.Account.roomBeside(r.Account.Used()/2))
}

func (r *Reservation) addWithin(s Size, room int64) (added bool) {
	if bytes := r.Account.budget.Bytes(s); bytes > max(0, room) {
		r.Account.CountHold(bytes)
		return false
	}
	r.Add(s)
	return true
}

// MoveTo makes the reservation one of another account. Nobody else may use the reservation meanwhile.
func (r *Reservation) MoveTo(a *Account) {
	if a != r.Account {
		s := r.Release()
		r.Account = a
		r.Add(s)
	}
}

// TryMoveTo is MoveTo if the other account has room.
func (r *Reservation) TryMoveTo(a *Account) (moved bool) {
	if bytes := r.heap.Load() + r.sockets.Load(); bytes > a.Room() {
		a.CountHold(bytes)
		return false
	}
	r.MoveTo(a)
	return true
}

// Wait adds bytes of the heap as soon as they fit, in the order of the calls. It fails only if ctx ends during a wait.
func (r *Reservation) Wait(ctx context.Context, bytes int64) error {
	a := r.Account
	if !a.MustWait(bytes) {
		r.Add(Size{Heap: bytes})
		return nil
	}
	return a.inTurn(ctx, func() error { return r.pollForRoom(ctx, bytes) })
}

// WaitForUpTo is Wait for an upper bound that is seldom reached. If that exceeds the share of the account, the reservation
// still waits until it is the only one, but then takes only the share. It thus leaves the other kinds their room.
func (r *Reservation) WaitForUpTo(ctx context.Context, bytes int64) error {
	a := r.Account
	return a.inTurn(ctx, func() error {
		if err := a.awaitRoom(ctx, bytes); err != nil {
			return err
		}
		r.Add(Size{Heap: min(bytes, max(1, a.Room()))}) // an empty account would admit the next one
		return nil
	})
}

func (r *Reservation) pollForRoom(ctx context.Context, bytes int64) error {
	if err := r.Account.awaitRoom(ctx, bytes); err != nil {
		return err
	}
	r.Add(Size{Heap: bytes})
	return nil
}

func (a *Account) awaitRoom(ctx context.Context, bytes int64) error {
	for pause := minPollInterval; a.Fits(bytes) == 0; pause = min(2*pause, maxPollInterval) {
		a.CountHold(bytes)
		select {
		case <-a.released:
		case <-time.After(pause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (a *Account) wakeWaiter() {
	if !a.HasWaiters() {
		return
	}
	select {
	case a.released <- struct{}{}:
	default:
	}
}

// inTurn calls do when all earlier waiters of the account have finished.
func (a *Account) inTurn(ctx context.Context, do func() error) error {
	a.waiters.Add(1)
	defer a.waiters.Add(-1)
	select {
	case a.turn <- struct{}{}:
		defer func() { <-a.turn }()
		return do()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// MustWait reports whether Reservation.Wait would wait.
func (a *Account) MustWait(bytes int64) bool { return a.HasWaiters() || a.Fits(bytes) == 0 }

// Release gives all back, and returns how much that was. It may be called again.
func (r *Reservation) Release() Size {
	s := Size{Heap: r.heap.Swap(0), Sockets: r.sockets.Swap(0)}
	if s != (Size{}) {
		r.Account.add(Size{Heap: -s.Heap, Sockets: -s.Sockets})
		r.Account.wakeWaiter()
	}
	return s
}
