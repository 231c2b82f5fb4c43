package queuetest

import (
	"maps"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func manyDeadLetters(c *storeTest) {
	added := uint64(0)
	add := func(lane storage.Lane, n int) {
		for range n {
			added++
			c.noError("AddDeadLetter", c.AddDeadLetter(c.ctx, lane, id(1, added), []byte("letter")))
		}
	}
	wantCounts := func(want map[storage.Lane]int) {
		c.Helper()
		got, err := c.CountDeadLetters(c.ctx)
		if err != nil || !maps.Equal(got, want) {
			c.Errorf("CountDeadLetters: got %v, %v, want %v", got, err, want)
		}
	}
	wantDeleted := func(through uint64, want int) {
		c.Helper()
		if got, err := c.DeleteDeadLetters(c.ctx, laneA, through); err != nil || got != want {
			c.Errorf("DeleteDeadLetters through %d: got %d, %v, want %d", through, got, err, want)
		}
	}
	wantCounts(nil)
	add(laneA, 60)
	wantCounts(map[storage.Lane]int{laneA: 60})
	add(laneB, 1)
	wantCounts(map[storage.Lane]int{laneA: 60, laneB: 1})
	// The total stays the same.
	c.noError("DeleteDeadLetter", c.DeleteDeadLetter(c.ctx, id(1, 7)))
	add(laneB, 1)
	wantCounts(map[storage.Lane]int{laneA: 59, laneB: 2})

	seq := c.put(laneA, "call")
	lastItem, lastLetter, err := c.LastSequences(c.ctx)
	if err != nil || lastItem != seq {
		c.Errorf("LastNumbers: got item %d, %v, want %d", lastItem, err, seq)
	}
	add(laneA, 1)
	wantDeleted(0, 0)
	wantDeleted(lastLetter, 59)
	wantDeleted(lastLetter, 0)
	wantCounts(map[storage.Lane]int{laneA: 1, laneB: 2})
}

func removeOldest(c *storeTest) {
	first, other, second := c.put(laneA, "delivered"), c.put(laneB, "other"), c.put(laneA, "queued")
	later := c.put(laneA, "later")
	c.fetch(laneA, 1)
	if removed, err := c.RemoveOldest(c.ctx, laneA, second, second); removed || err != nil {
		c.Errorf("RemoveOldest behind an older item: got %v, %v", removed, err)
	}
	removed, err := c.RemoveOldest(c.ctx, laneA, first, second)
	c.noError("RemoveOldest", err)
	for _, seq := range []uint64{first, second} {
		if !removed {
			c.noError("Remove", c.Remove(c.ctx, seq))
		}
		_, err := c.Get(c.ctx, seq)
		c.wantError("Get", err, storage.ErrNotFound)
	}
	for lane, want := range map[storage.Lane]uint64{laneA: later, laneB: other} {
		if got := c.fetch(lane, 1)[0].Item().Seq; got != want {
			c.Errorf("Fetch from %s: got item %d, want %d", lane, got, want)
		}
	}
}
