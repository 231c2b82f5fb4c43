package space_test

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/space"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	itemSize  = 10_000
	storeSize = 1000 * itemSize

	busy, quiet storage.Lane = "call.fn.busy", "call.fn.quiet"
)

// disk counts items of itemSize, and has a Keeper for them.
type disk struct {
	*space.Keeper
	mu    sync.Mutex
	items map[storage.Lane]int
}

func newDisk() *disk {
	d := &disk{items: map[storage.Lane]int{}}
	d.Keeper = space.NewKeeper(func() int { return itemSize }, d.usage)
	return d
}

func (d *disk) usage(context.Context) (storage.Usage, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	u := storage.Usage{Items: map[storage.Lane]int{}, MaxBytes: storeSize, DiskFree: math.MaxInt64}
	for lane, n := range d.items {
		u.Items[lane] = n
		u.Bytes += int64(n) * itemSize
	}
	return u, nil
}

func (d *disk) add(lane storage.Lane, n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.items[lane] += n
}

// fill adds items to a lane until it has used its share, and returns how many.
func (d *disk) fill(lane storage.Lane, s space.Share) (added int) {
	for ; added*itemSize <= storeSize; added++ {
		done, ok := d.Take(lane, itemSize, s)
		if !ok {
			break
		}
		d.add(lane, 1)
		done(true)
	}
	return added
}

func TestFullLaneLeavesSpaceForOthers(t *testing.T) {
	d := newDisk()
	want := int(storeSize-storage.Reserve(storeSize, itemSize)) / itemSize * 15 / 16
	if got := d.fill(busy, space.NewCallShare); got < want-2 || got > want+2 {
		t.Errorf("the lane took %d items, want about %d", got, want)
	}
	if got := d.FullLanes(); !slices.Equal(got, []storage.Lane{busy}) {
		t.Errorf("the full lanes are %q, want only %q", got, busy)
	}
	if d.fill(busy, space.CallbackShare) == 0 {
		t.Error("a higher share got no more space")
	}
	if d.fill(quiet, space.NewCallShare) == 0 {
		t.Error("another lane got no space")
	}
}

func TestEmptyLaneMayUseTheReserve(t *testing.T) {
	d := newDisk()
	d.fill(busy, space.WholeShare)
	if got := d.fill(quiet, space.NewCallShare); got < 1 || got > 2 {
		t.Errorf("the lane took %d items of the reserve, want 1 or 2", got)
	}
}

func TestFailedWriteReturnsItsSpace(t *testing.T) {
	d := newDisk()
	done, _ := d.Take(busy, itemSize, space.NewCallShare)
	if got := d.Ahead(busy); got != (storage.Ahead{Items: 1, Bytes: itemSize}) {
		t.Errorf("during the write, %+v are ahead", got)
	}
	done(false)
	if got := d.Ahead(busy); got != (storage.Ahead{}) {
		t.Errorf("after the write has failed, %+v are ahead", got)
	}
}

func TestUnknownUsageLimitsNothing(t *testing.T) {
	keeper := space.NewKeeper(func() int { return itemSize }, func(context.Context) (storage.Usage, error) {
		return storage.Usage{}, errors.New("no response")
	})
	for range 3 {
		if _, ok := keeper.Take(busy, storeSize, space.NewCallShare); !ok {
			t.Fatal("an item was rejected")
		}
	}
}

func TestWaitEnds(t *testing.T) {
	for name, c := range map[string]struct {
		// idle is how long the lane has not moved. afterASecond happens during the wait.
		idle         time.Duration
		afterASecond func(d *disk, giveUp func())
		wantSpace    bool
		wantWait     time.Duration
	}{
		"when items leave":          {afterASecond: func(d *disk, _ func()) { d.add(busy, -100) }, wantSpace: true, wantWait: time.Second},
		"when the patience ends":    {afterASecond: func(_ *disk, giveUp func()) { giveUp() }, wantWait: time.Second},
		"after five seconds":        {wantWait: 5 * time.Second},
		"at once in a stopped lane": {idle: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDisk()
				d.fill(busy, space.NewCallShare)
				time.Sleep(c.idle)
				until, giveUp := context.WithCancel(t.Context())
				defer giveUp()
				if c.afterASecond != nil {
					time.AfterFunc(time.Second, func() { c.afterASecond(d, giveUp) })
				}
				start := time.Now()
				ctx := space.WithPatience(t.Context(), until, func() {})
				_, ok := space.NewWaiters(d.Keeper).Take(ctx, busy, itemSize, space.NewCallShare)
				if waited := time.Since(start).Round(time.Second); ok != c.wantSpace || waited != c.wantWait {
					t.Errorf("got space: %t after %v, want %t after %v", ok, waited, c.wantSpace, c.wantWait)
				}
			})
		})
	}
}

func TestTurnsKeepTheOrderOfOneKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var turns space.Turns[string]
		var order []int
		var all sync.WaitGroup
		release := make(chan struct{})
		for i := range 3 {
			all.Go(func() {
				turns.Do(t.Context(), "a", func() {
					<-release
					order = append(order, i)
				})
			})
			synctest.Wait()
		}
		turns.Do(t.Context(), "b", func() { close(release) }) // another key does not wait
		all.Wait()
		if !slices.Equal(order, []int{0, 1, 2}) {
			t.Errorf("they ran in the order %v", order)
		}
	})
}
