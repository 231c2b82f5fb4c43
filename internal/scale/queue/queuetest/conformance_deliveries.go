package queuetest

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func concurrentFetch(c *storeTest) {
	const n = 200
	for i := range n {
		c.put(laneA, fmt.Sprint(i))
	}
	var mu sync.Mutex
	var all sync.WaitGroup
	seen := map[uint64]int{}
	for range 4 {
		all.Go(func() {
			for {
				got, err := c.Fetch(c.ctx, laneA, 7, 200*time.Millisecond)
				if err != nil {
					c.Error(err)
					return
				}
				if len(got) > 7 {
					c.Errorf("got %d items, want at most 7", len(got))
				}
				mu.Lock()
				for _, d := range got {
					seen[d.Item().Seq]++
				}
				done := len(seen) == n
				mu.Unlock()
				for _, d := range got {
					if err := d.Ack(c.ctx); err != nil {
						c.Error(err)
					}
				}
				if done {
					return
				}
			}
		})
	}
	all.Wait()
	for seq, times := range seen {
		if times != 1 {
			c.Errorf("item %d was delivered %d times, want once", seq, times)
		}
	}
}

func ack(c *storeTest) {
	seq := c.put(laneA, "x")
	d := c.fetch(laneA, 1)[0]
	if _, err := c.Get(c.ctx, seq); err != nil {
		c.Errorf("Get of a delivered item: %v", err)
	}
	c.noError("Ack", d.Ack(c.ctx))
	_, err := c.Get(c.ctx, seq)
	c.wantError("Get after Ack", err, storage.ErrNotFound)
	c.wantError("Remove after Ack", c.Remove(c.ctx, seq), storage.ErrNotFound)
	c.wantNothing("after Ack", laneA, c.LeaseDuration()+500*time.Millisecond)
}

func recall(c *storeTest) {
	c.put(laneA, "stays")
	seq := c.put(laneA, "returns")
	all := c.fetch(laneA, 2)
	for _, d := range all {
		c.noError("Retry", d.Retry(c.ctx, time.Hour))
	}
	receipts := []storage.Receipt{all[1].Receipt(), all[0].Receipt()}
	c.noError("Recall", c.RedeliverNow(laneA, receipts[:1]))
	if d := c.fetch(laneA, 1)[0]; d.Item().Seq != seq || d.DeliveryCount() < 2 {
		c.Errorf("got item %d in its delivery %d, want item %d again", d.Item().Seq, d.DeliveryCount(), seq)
	}
	c.wantNothing("after Recall", laneA, 200*time.Millisecond)
}

func ackAll(c *storeTest) {
	for range 4 {
		c.put(laneA, "x")
	}
	all := c.fetch(laneA, 4)
	c.noError("Remove", c.Remove(c.ctx, all[1].Item().Seq))
	c.noError("AckAll", c.AckAll(c.ctx, all[:3]))
	for _, d := range all[:3] {
		_, err := c.Get(c.ctx, d.Item().Seq)
		c.wantError("Get after AckAll", err, storage.ErrNotFound)
	}
	c.noError("Ack after AckAll", all[0].Ack(c.ctx))
	other := c.fetch(laneA, 1)[0] // after its lease
	if got, want := other.Item().Seq, all[3].Item().Seq; got != want {
		c.Errorf("got item %d again, want %d", got, want)
	}
	c.noError("AckAll of one", c.AckAll(c.ctx, []storage.Delivery{other}))
	c.put(laneA, "next")
	c.waitFor("the backlog has only the new item", func() bool {
		lanes, err := c.Backlogs(c.ctx)
		return err == nil && lanes[laneA] == storage.Backlog{Items: 1}
	})
}

func retry(c *storeTest) {
	c.put(laneA, "first")
	c.put(laneA, "second")
	d := c.fetch(laneA, 1)[0]
	start := time.Now()
	delay := c.LeaseDuration() + time.Second // longer than the lease
	c.noError("Retry", d.Retry(c.ctx, delay))
	if other := c.fetch(laneA, 1)[0]; string(other.Item().Data) != "second" {
		c.Errorf("next item: got %q", other.Item().Data)
	} else {
		c.noError("Ack", other.Ack(c.ctx))
	}
	c.waitFor("the backlog counts it as delivered", func() bool {
		all, err := c.Backlogs(c.ctx)
		return err == nil && all[laneA] == storage.Backlog{Items: 1, Delivered: 1}
	})
	again := c.fetch(laneA, 1)[0]
	if took := time.Since(start); took < delay-50*time.Millisecond {
		c.Errorf("got it again after %v, want %v", took, delay)
	}
	if again.DeliveryCount() != 2 || string(again.Item().Data) != "first" || again.Item().Seq != d.Item().Seq {
		c.Errorf("got %q with number %d, delivered %d times, want the first item, twice", again.Item().Data, again.Item().Seq, again.DeliveryCount())
	}
}

func retryWithoutDelay(c *storeTest) {
	c.put(laneA, "x")
	for times := 1; times <= 3; times++ {
		start := time.Now()
		d := c.fetch(laneA, 1)[0]
		if d.DeliveryCount() != times {
			c.Errorf("got an item delivered %d times, want %d", d.DeliveryCount(), times)
		}
		if took := time.Since(start); took >= c.LeaseDuration() {
			c.Errorf("got it again after %v, want no delay", took)
		}
		c.noError("Retry", d.Retry(c.ctx, 0))
	}
}

func lease(c *storeTest) {
	c.put(laneA, "x")
	start := time.Now()
	d := c.fetch(laneA, 1)[0]
	again := c.fetch(laneA, 1)[0]
	if took := time.Since(start); took < c.LeaseDuration()*9/10 {
		c.Errorf("got it again after %v, want the lease %v", took, c.LeaseDuration())
	}
	if again.DeliveryCount() != 2 || again.Item().Seq != d.Item().Seq {
		c.Errorf("got number %d, delivered %d times, want the same item, twice", again.Item().Seq, again.DeliveryCount())
	}
	c.noError("Ack", again.Ack(c.ctx))
	c.noError("late Ack of the first delivery", d.Ack(c.ctx))
}

func extend(c *storeTest) {
	c.put(laneA, "x")
	d := c.fetch(laneA, 1)[0]
	for start := time.Now(); time.Since(start) < 2*c.LeaseDuration(); {
		c.wantNothing("after Extend", laneA, c.LeaseDuration()/3)
		c.noError("Extend", d.Extend())
	}
	c.noError("Ack", d.Ack(c.ctx))
}

func removedIsNotDelivered(c *storeTest) {
	seq := c.put(laneA, "x")
	d := c.fetch(laneA, 1)[0]
	c.noError("Remove", c.Remove(c.ctx, seq))
	// Both may fail, but must not deliver the item again.
	_ = d.Extend()
	_ = d.Retry(c.ctx, 0)
	c.wantNothing("after Remove", laneA, c.LeaseDuration()+500*time.Millisecond)
	if err := d.Ack(c.ctx); err != nil && !errors.Is(err, storage.ErrNotFound) {
		c.Errorf("Ack: %v", err)
	}
	c.put(laneA, "y")
	if d := c.fetch(laneA, 1)[0]; string(d.Item().Data) != "y" {
		c.Errorf("next item: got %q", d.Item().Data)
	}
}

func oldest(c *storeTest) {
	_, err := c.OldestItem(c.ctx, laneA, 0)
	c.wantError("Oldest of an empty lane", err, storage.ErrNotFound)
	other := c.put(laneB, "b")
	first, second := c.put(laneA, "1"), c.put(laneA, "2")
	for after, want := range map[uint64]uint64{0: other, other: first} {
		if it, err := c.OldestItem(c.ctx, "", after); err != nil || it.Seq != want || it.Format != storage.FormatVersion {
			c.Errorf("item of any lane after %d: got number %d in format %d, %v, want %d", after, it.Seq, it.Format, err, want)
		}
	}
	check := func(seq uint64) {
		c.Helper()
		it, err := c.OldestItem(c.ctx, laneA, 0)
		if err != nil || it.Seq != seq || it.Lane != laneA {
			c.Errorf("oldest item: got number %d, %v, want %d", it.Seq, err, seq)
		}
	}
	check(first)
	d := c.fetch(laneA, 1)[0]
	check(first)
	if it, err := c.OldestItem(c.ctx, laneA, first); err != nil || it.Seq != second {
		c.Errorf("item after the first: got number %d, %v, want %d", it.Seq, err, second)
	}
	_, err = c.OldestItem(c.ctx, laneA, second)
	c.wantError("Oldest after the last item", err, storage.ErrNotFound)
	c.noError("Ack", d.Ack(c.ctx))
	check(second)
}

func backlogs(c *storeTest) {
	check := func(what string, want map[storage.Lane]storage.Backlog) {
		c.Helper()
		c.waitFor(what, func() bool {
			all, err := c.Backlogs(c.ctx)
			c.noError("Backlogs", err)
			equal := len(all) == len(want)
			for lane, b := range want {
				equal = equal && all[lane] == b
			}
			return equal
		})
	}
	check("there are no items", nil)
	for range 5 {
		c.put(laneA, "x")
		c.put(storage.CallbackLane, "y")
	}
	c.put(laneB, "z")
	check("three lanes have items", map[storage.Lane]storage.Backlog{laneA: {Items: 5}, storage.CallbackLane: {Items: 5}, laneB: {Items: 1}})
	got := c.fetch(laneA, 3)
	check("three items are delivered", map[storage.Lane]storage.Backlog{laneA: {Items: 5, Delivered: 3}, storage.CallbackLane: {Items: 5, Delivered: 0}, laneB: {Items: 1, Delivered: 0}})
	c.noError("Ack", got[0].Ack(c.ctx))
	c.noError("Retry", got[1].Retry(c.ctx, time.Hour))
	c.noError("Ack", c.fetch(laneB, 1)[0].Ack(c.ctx))
	check("one item is acknowledged, and one delayed", map[storage.Lane]storage.Backlog{laneA: {Items: 4, Delivered: 2}, storage.CallbackLane: {Items: 5, Delivered: 0}})
	c.noError("Retry", got[2].Retry(c.ctx, 0))
	check("one item can be delivered again", map[storage.Lane]storage.Backlog{laneA: {Items: 4, Delivered: 1}, storage.CallbackLane: {Items: 5, Delivered: 0}})
}
