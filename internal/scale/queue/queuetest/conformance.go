package queuetest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// TestStore checks that a Store behaves as storage.Store documents. open returns an empty store, whose window
// must be longer than partTimeout, so that no key expires during a test.
func TestStore(t *testing.T, open func(t *testing.T, lease time.Duration) storage.Store) {
	// A short lease can end by accident on a busy machine, so only the parts that wait for its end have one.
	const short, long = 2 * time.Second, 30 * time.Second
	for _, part := range []struct {
		name  string
		test  func(*storeTest)
		lease time.Duration
	}{
		{"PutAndGet", putAndGet, long},
		{"Order", deliveryOrder, long},
		{"DuplicateKeys", duplicateKeys, long},
		{"ConcurrentKeys", concurrentKeys, long},
		{"PutOnce", putOnce, long},
		{"Remove", remove, long},
		{"RemoveOldest", removeOldest, long},
		{"FetchWaits", fetchWaits, long},
		{"FetchWithin", fetchWithin, long},
		{"ConcurrentFetch", concurrentFetch, long},
		{"Ack", ack, short},
		{"AckAll", ackAll, short},
		{"Retry", retry, short},
		{"RetryWithoutDelay", retryWithoutDelay, long},
		{"Recall", recall, long},
		{"Lease", lease, short},
		{"Extend", extend, short},
		{"RemovedIsNotDelivered", removedIsNotDelivered, short},
		{"Oldest", oldest, long},
		{"Backlogs", backlogs, long},
		{"Records", saveAndLoad, long},
		{"SaveAll", saveAll, long},
		{"SaveUnless", saveUnless, long},
		{"RecordExpiry", recordExpiry, long},
		{"DeadLetters", deadLetters, long},
		{"ManyDeadLetters", manyDeadLetters, long},
		{"Notifications", notifications, long},
		{"Sizes", sizes, long},
		{"CanceledContext", canceledContext, long},
	} {
		t.Run(part.name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), partTimeout)
			defer cancel()
			part.test(&storeTest{t, open(t, part.lease), ctx})
		})
	}
}

// partTimeout is the deadline for all that one part of TestStore waits for.
const partTimeout = 3 * time.Minute

// maxWait is a wait that the store must not use up. Half of it is enough for a busy machine.
const maxWait = 20 * time.Second

var (
	laneA = storage.LaneOf(function.Ref{Name: "a", Namespace: "ns"})
	laneB = storage.LaneOf(function.Ref{Name: "b-1", Namespace: "other"})
)

type storeTest struct {
	*testing.T
	storage.Store
	ctx context.Context
}

func (c *storeTest) noError(what string, err error) {
	c.Helper()
	if err != nil {
		c.Fatalf("%s: %v", what, err)
	}
}

func (c *storeTest) wantError(what string, err, want error) {
	c.Helper()
	if !errors.Is(err, want) {
		c.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func (c *storeTest) put(lane storage.Lane, data string) uint64 {
	c.Helper()
	seq, duplicate, err := c.Put(c.ctx, lane, []byte(data), "")
	c.noError("Put", err)
	if duplicate || seq == 0 {
		c.Fatalf("Put: got number %d, duplicate %v", seq, duplicate)
	}
	return seq
}

// Fetch is FetchWithin for the parts in which the size does not matter.
func (c *storeTest) Fetch(ctx context.Context, lane storage.Lane, n int, wait time.Duration) ([]storage.Delivery, error) {
	return c.FetchWithin(ctx, lane, n, 16<<20, wait)
}

// fetch repeats Fetch until it has n items.
func (c *storeTest) fetch(lane storage.Lane, n int) (got []storage.Delivery) {
	c.Helper()
	c.waitFor(fmt.Sprintf("Fetch has returned %d items", n), func() bool {
		more, err := c.Fetch(c.ctx, lane, n-len(got), time.Second)
		c.noError(fmt.Sprintf("Fetch after %d of %d items", len(got), n), err)
		got = append(got, more...)
		return len(got) >= n
	})
	if len(got) > n {
		c.Fatalf("Fetch: got %d items, want %d", len(got), n)
	}
	return got
}

func (c *storeTest) wantNothing(what string, lane storage.Lane, wait time.Duration) {
	c.Helper()
	got, err := c.Fetch(c.ctx, lane, 10, wait)
	c.noError("Fetch", err)
	for _, d := range got {
		c.Errorf("%s: got item %q with number %d, delivered %d times, want none", what, d.Item().Data, d.Item().Seq, d.DeliveryCount())
	}
}

func (c *storeTest) waitFor(what string, cond func() bool) {
	c.Helper()
	programtest.Eventually(c.T, what, cond)
}

func id(n byte, seq uint64) storage.ID {
	return storage.ID{Nonce: storage.Nonce{0: n, 15: ^n}, Seq: seq}
}

func putAndGet(c *storeTest) {
	start := time.Now().Add(-time.Second)
	data := []byte("body\x00\xff\r\n")
	seq, _, err := c.Put(c.ctx, laneA, data, "")
	c.noError("Put", err)
	data[0] = 'X' // the store must have its own copy
	it, err := c.Get(c.ctx, seq)
	c.noError("Get", err)
	if it.Lane != laneA || it.Seq != seq || string(it.Data) != "body\x00\xff\r\n" || it.Stored.Before(start) || it.Stored.After(time.Now().Add(time.Second)) {
		c.Errorf("got item %+v", it)
	}
	for _, seq := range []uint64{seq + 1, 0, 1 << 60} {
		_, err = c.Get(c.ctx, seq)
		c.wantError(fmt.Sprintf("Get of %d", seq), err, storage.ErrNotFound)
	}
	empty := c.put(storage.CallbackLane, "")
	it, err = c.Get(c.ctx, empty)
	if err != nil || it.Lane != storage.CallbackLane || len(it.Data) != 0 {
		c.Errorf("item without data: got %+v, %v", it, err)
	}
}

func deliveryOrder(c *storeTest) {
	var last uint64
	for i := range 50 {
		seq := c.put([]storage.Lane{laneA, laneB}[i%2], fmt.Sprint(i))
		if seq <= last {
			c.Fatalf("got number %d after %d, want rising numbers", seq, last)
		}
		last = seq
	}
	for i, lane := range []storage.Lane{laneA, laneB} {
		for j, d := range c.fetch(lane, 25) {
			if it := d.Item(); string(it.Data) != fmt.Sprint(2*j+i) || it.Lane != lane || d.DeliveryCount() != 1 {
				c.Errorf("item %d of lane %s: got %q, delivered %d times, want it once", j, lane, it.Data, d.DeliveryCount())
			}
		}
	}
}

func putOnce(c *storeTest) {
	if !c.CanPutOnce() {
		return
	}
	ref, _ := storage.RefOf(laneA)
	m := &storage.Message{Function: ref, Method: "POST", Path: "/", Accepted: time.Now(), Nonce: storage.Nonce{1}, Keyed: true}
	first, duplicate, err := c.PutOnce(c.ctx, laneA, m.Encode(), m.Nonce, storage.Ahead{})
	if err != nil || duplicate {
		c.Fatalf("PutOnce: %v, %v", duplicate, err)
	}
	wantDuplicate := func(when string) {
		seq, duplicate, err := c.PutOnce(c.ctx, laneA, m.Encode(), m.Nonce, storage.Ahead{})
		if err != nil || !duplicate || seq != first {
			c.Errorf("%s: got number %d, duplicate %v, %v, want %d, true", when, seq, duplicate, err, first)
		}
	}
	wantDuplicate("while the call is queued")
	c.noError("Save", c.Save(c.ctx, storage.ID{Nonce: m.Nonce, Seq: first}, []byte("result"), time.Hour))
	c.noError("Ack", c.fetch(laneA, 1)[0].Ack(c.ctx))
	wantDuplicate("after it has ended")
}

func fetchWithin(c *storeTest) {
	for range 4 {
		c.put(laneA, strings.Repeat("x", 10_000))
	}
	for _, step := range []struct{ maxBytes, most int }{{maxBytes: 100, most: 1}, {maxBytes: 25_000, most: 2}} {
		got, err := c.FetchWithin(c.ctx, laneA, 10, step.maxBytes, maxWait)
		if err != nil || len(got) == 0 || len(got) > step.most {
			c.Errorf("within %d bytes: got %d items, %v, want 1 to %d", step.maxBytes, len(got), err, step.most)
		}
	}
}

func duplicateKeys(c *storeTest) {
	first, duplicate, err := c.Put(c.ctx, laneA, []byte("1"), "key")
	if err != nil || duplicate {
		c.Fatalf("Put: %v, %v", duplicate, err)
	}
	for range 3 {
		seq, duplicate, err := c.Put(c.ctx, laneA, []byte("other"), "key")
		if err != nil || !duplicate || seq != first {
			c.Errorf("second Put: got number %d, duplicate %v, %v, want %d, true", seq, duplicate, err, first)
		}
	}
	seq, duplicate, err := c.Put(c.ctx, laneB, []byte("2"), "key")
	if err != nil || duplicate || seq == first {
		c.Errorf("another lane: got number %d, duplicate %v, %v", seq, duplicate, err)
	}
	seq, duplicate, err = c.Put(c.ctx, laneA, []byte("3"), "Key")
	if err != nil || duplicate || seq == first {
		c.Errorf("another key: got number %d, duplicate %v, %v", seq, duplicate, err)
	}
	// The key is still known when the item is gone.
	c.noError("Ack", c.fetch(laneA, 1)[0].Ack(c.ctx))
	seq, duplicate, err = c.Put(c.ctx, laneA, []byte("4"), "key")
	if err != nil || !duplicate || seq != first {
		c.Errorf("after Ack: got number %d, duplicate %v, %v, want %d, true", seq, duplicate, err, first)
	}
}

func concurrentKeys(c *storeTest) {
	const n = 16
	var mu sync.Mutex
	var all sync.WaitGroup
	seqs, firsts := map[uint64]bool{}, 0
	for range n {
		all.Go(func() {
			seq, duplicate, err := c.Put(c.ctx, laneA, []byte("x"), "one")
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				c.Error(err)
			}
			seqs[seq] = true
			if !duplicate {
				firsts++
			}
		})
	}
	all.Wait()
	if len(seqs) != 1 || firsts != 1 {
		c.Errorf("%d Puts with one key: got %d new items, numbers %v, want 1", n, firsts, seqs)
	}
}

func remove(c *storeTest) {
	a, b := c.put(laneA, "a"), c.put(laneA, "b")
	c.noError("Remove", c.Remove(c.ctx, a))
	c.wantError("Remove again", c.Remove(c.ctx, a), storage.ErrNotFound)
	_, err := c.Get(c.ctx, a)
	c.wantError("Get", err, storage.ErrNotFound)
	if d := c.fetch(laneA, 1)[0]; d.Item().Seq != b {
		c.Errorf("next item: got number %d, want %d", d.Item().Seq, b)
	}
}

func fetchWaits(c *storeTest) {
	start := time.Now()
	c.wantNothing("an empty lane", laneA, 300*time.Millisecond)
	if took := time.Since(start); took < 250*time.Millisecond {
		c.Errorf("empty lane: got none after %v, want 300ms", took)
	}
	go func() {
		time.Sleep(100 * time.Millisecond)
		_, _, _ = c.Put(c.ctx, laneA, []byte("x"), "")
	}()
	start = time.Now()
	got, err := c.Fetch(c.ctx, laneA, 5, maxWait)
	c.noError("Fetch", err)
	if len(got) != 1 || time.Since(start) > maxWait/2 {
		c.Errorf("Put during Fetch: got %d items after %v, want 1 immediately", len(got), time.Since(start))
	}
	ctx, cancel := context.WithTimeout(c.ctx, 100*time.Millisecond)
	defer cancel()
	start = time.Now()
	if got, _ := c.Fetch(ctx, laneA, 5, maxWait); len(got) > 0 || time.Since(start) > maxWait/2 {
		c.Errorf("canceled context: got %d items after %v, want none immediately", len(got), time.Since(start))
	}
}
