package queuetest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

func saveAndLoad(c *storeTest) {
	one, two := id(1, 7), id(2, 8)
	_, err := c.Load(c.ctx, one)
	c.wantError("Load without a record", err, storage.ErrNotFound)
	_, err = c.FindByNonce(c.ctx, one.Nonce)
	c.wantError("Find without a record", err, storage.ErrNotFound)
	c.noError("Save", c.Save(c.ctx, one, []byte("1"), time.Hour))
	c.noError("Save", c.Save(c.ctx, two, []byte("2"), 0))
	c.noError("Save again", c.Save(c.ctx, one, []byte("1 again"), 0))
	for id, want := range map[storage.ID]string{one: "1 again", two: "2"} {
		if data, err := c.Load(c.ctx, id); err != nil || string(data) != want {
			c.Errorf("record: got %q, %v, want %q", data, err, want)
		}
		if found, err := c.FindByNonce(c.ctx, id.Nonce); err != nil || found != id {
			c.Errorf("Find: got %v, %v, want %v", found, err, id)
		}
	}
	var after uint64
	for _, want := range []string{"2", "1 again"} {
		var found storage.EncodedRecord
		bound := c.MaxRecordSize(after)
		after, found, err = c.OldestRecord(c.ctx, after)
		if len(found.Data) > bound {
			c.Errorf("MaxRecordSize: got %d before a record of %d bytes", bound, len(found.Data))
		}
		if err != nil || string(found.Data) != want || (found.ID == one) != (want == "1 again") {
			c.Errorf("OldestRecord: got %q of %v, %v, want %q", found.Data, found.ID, err, want)
		}
	}
	if last, err := c.LastRecordSequence(c.ctx); err != nil || last != after {
		c.Errorf("LastRecord: got %d, %v, want %d", last, err, after)
	}
	_, _, err = c.OldestRecord(c.ctx, after)
	c.wantError("OldestRecord after the last record", err, storage.ErrNotFound)
	_, err = c.Load(c.ctx, storage.ID{Nonce: one.Nonce, Seq: 8})
	c.wantError("Load with another number", err, storage.ErrNotFound)
}

func saveAll(c *storeTest) {
	c.noError("Save", c.Save(c.ctx, id(0, 1), []byte("earlier"), 0))
	var records []storage.EncodedRecord
	for n := range byte(100) {
		records = append(records, storage.EncodedRecord{ID: id(n, 1), Data: []byte{n}})
	}
	c.noError("SaveAll", c.SaveAll(c.ctx, records, time.Hour))
	for _, r := range records {
		if data, err := c.Load(c.ctx, r.ID); err != nil || string(data) != string(r.Data) {
			c.Errorf("record: got %q, %v, want %q", data, err, r.Data)
		}
	}
	c.noError("SaveAll", c.SaveAll(c.ctx, records[:2], time.Second))
	c.waitFor("the records have expired", func() bool {
		_, err := c.Load(c.ctx, records[1].ID)
		return errors.Is(err, storage.ErrNotFound)
	})
}

func saveUnless(c *storeTest) {
	call := id(1, 7)
	save := func(text string) error {
		return c.SaveUnlessEnded(c.ctx, call, []byte(text), time.Hour, func(stored []byte) bool { return string(stored) == "ended" })
	}
	wantRecord := func(want string) {
		if data, err := c.Load(c.ctx, call); err != nil || string(data) != want {
			c.Errorf("record: got %q, %v, want %q", data, err, want)
		}
	}
	for _, text := range []string{"first", "second"} {
		c.noError("SaveUnless", save(text))
		wantRecord(text)
	}
	var writers sync.WaitGroup
	for range 4 {
		writers.Go(func() { _ = save("concurrent") })
	}
	c.noError("Save", c.Save(c.ctx, call, []byte("ended"), time.Hour))
	writers.Wait()
	c.wantError("SaveUnless after the end", save("late"), storage.ErrEnded)
	wantRecord("ended")
}

func recordExpiry(c *storeTest) {
	c.noError("Save", c.Save(c.ctx, id(1, 1), []byte("1"), time.Second))
	c.noError("Save", c.Save(c.ctx, id(2, 2), []byte("2"), time.Second))
	c.noError("Save", c.Save(c.ctx, id(2, 2), []byte("2 longer"), time.Hour))
	c.noError("Save", c.Save(c.ctx, id(3, 3), []byte("3"), time.Second))
	c.noError("Save", c.Save(c.ctx, id(3, 3), []byte("3 forever"), 0))
	c.waitFor("the first record has expired", func() bool {
		_, err := c.Load(c.ctx, id(1, 1))
		return errors.Is(err, storage.ErrNotFound)
	})
	_, err := c.FindByNonce(c.ctx, id(1, 1).Nonce)
	c.wantError("Find", err, storage.ErrNotFound)
	// This record expires after the time of the replaced ones.
	c.noError("Save", c.Save(c.ctx, id(4, 4), []byte("4"), time.Second))
	c.waitFor("the last record has expired", func() bool {
		_, err := c.Load(c.ctx, id(4, 4))
		return errors.Is(err, storage.ErrNotFound)
	})
	for id, want := range map[storage.ID]string{id(2, 2): "2 longer", id(3, 3): "3 forever"} {
		if data, err := c.Load(c.ctx, id); err != nil || string(data) != want {
			c.Errorf("record: got %q, %v, want %q", data, err, want)
		}
	}
}

func deadLetters(c *storeTest) {
	for i := byte(1); i <= 6; i++ {
		c.noError("AddDeadLetter", c.AddDeadLetter(c.ctx, []storage.Lane{laneA, laneB}[i%2], id(i, uint64(i)), []byte{i}))
	}
	c.noError("AddDeadLetter again", c.AddDeadLetter(c.ctx, laneB, id(1, 1), []byte("other")))
	list := func(lane storage.Lane, after uint64, n int) (got []byte, last uint64) {
		c.Helper()
		for range n {
			l, err := c.OldestDeadLetter(c.ctx, lane, max(after, last))
			if errors.Is(err, storage.ErrNotFound) {
				break
			}
			c.noError("OldestDeadLetter", err)
			i := l.Data[0]
			if len(l.Data) != 1 || l.ID != id(i, uint64(i)) || l.Seq <= last || l.Seq <= after || l.Lane != []storage.Lane{laneA, laneB}[i%2] {
				c.Errorf("got dead letter %+v", l)
			}
			got, last = append(got, i), l.Seq
		}
		return got, last
	}
	check := func(got []byte, want ...byte) {
		c.Helper()
		if !slices.Equal(got, want) {
			c.Errorf("got dead letters %v, want %v", got, want)
		}
	}
	all, _ := list("", 0, 100)
	check(all, 1, 2, 3, 4, 5, 6)
	page, last := list("", 0, 4)
	check(page, 1, 2, 3, 4)
	page, last = list("", last, 4)
	check(page, 5, 6)
	page, _ = list("", last, 4)
	check(page)
	page, last = list(laneB, 0, 2)
	check(page, 1, 3)
	page, _ = list(laneB, last, 2)
	check(page, 5)
	one, err := c.LoadDeadLetter(c.ctx, id(3, 3))
	if err != nil || one.ID != id(3, 3) || one.Lane != laneB || string(one.Data) != "\x03" {
		c.Errorf("LoadDeadLetter: got %+v, %v", one, err)
	}
	_, err = c.LoadDeadLetter(c.ctx, id(3, 4))
	c.wantError("LoadDeadLetter with another number", err, storage.ErrNotFound)
	c.noError("DeleteDeadLetter", c.DeleteDeadLetter(c.ctx, id(3, 3)))
	c.wantError("DeleteDeadLetter again", c.DeleteDeadLetter(c.ctx, id(3, 3)), storage.ErrNotFound)
	_, err = c.LoadDeadLetter(c.ctx, id(3, 3))
	c.wantError("LoadDeadLetter after DeleteDeadLetter", err, storage.ErrNotFound)
	all, _ = list("", 0, 100)
	check(all, 1, 2, 4, 5, 6)
}

func notifications(c *storeTest) {
	received := c.Notifications()
	if received != c.Notifications() {
		c.Error("Notifications: got two channels, want the same")
	}
	got := map[string]bool{}
	// Some notifications may be lost, but not all.
	for i := 0; len(got) < 3 && i < 100; i++ {
		c.noError("Notify", c.Notify([]byte{'n', byte(i)}))
		select {
		case n := <-received:
			if len(n) != 2 || n[0] != 'n' {
				c.Fatalf("got notification %q", n)
			}
			got[string(n)] = true
		case <-time.After(maxWait / 10):
		}
	}
	if len(got) < 3 {
		c.Errorf("got %d of 100 notifications, want at least 3", len(got))
	}
	one, err := c.Secret(c.ctx)
	c.noError("Secret", err)
	two, err := c.Secret(c.ctx)
	c.noError("Secret", err)
	if one != two || one == [32]byte{} {
		c.Error("Secret: got zero or two values, want the same random bytes")
	}
}

func sizes(c *storeTest) {
	if c.MaxItemSize() < 1<<16 || c.LeaseDuration() <= 0 {
		c.Fatalf("got MaxData %d, Lease %v", c.MaxItemSize(), c.LeaseDuration())
	}
	if c.MaxItemSize() > 64<<20 {
		c.Skip("MaxData is too large for this test")
	}
	data := make([]byte, c.MaxItemSize()+1)
	for i := range data {
		data[i] = byte(i * 7)
	}
	_, _, err := c.Put(c.ctx, laneA, data, "")
	c.wantError("Put of MaxData+1 bytes", err, storage.ErrTooLarge)
	var seq uint64
	programtest.WaitFor(c.T, "Put of MaxData bytes", func() error { // it can time out on a busy machine
		seq, _, err = c.Put(c.ctx, laneA, data[1:], "")
		return err
	})
	programtest.WaitFor(c.T, "Get of MaxData bytes", func() error {
		it, err := c.Get(c.ctx, seq)
		if err == nil && !slices.Equal(it.Data, data[1:]) {
			c.Errorf("Get of MaxData bytes: got %d bytes", len(it.Data))
		}
		return err
	})
	if d := c.fetch(laneA, 1)[0]; !slices.Equal(d.Item().Data, data[1:]) {
		c.Errorf("Fetch of MaxData bytes: got %d bytes", len(d.Item().Data))
	}
	programtest.WaitFor(c.T, "AddDeadLetter of MaxData bytes", func() error { return c.AddDeadLetter(c.ctx, laneA, id(1, seq), data[1:]) })
}

func canceledContext(c *storeTest) {
	seq := c.put(laneA, "x")
	deliveries := c.fetch(laneA, 1)
	ctx, cancel := context.WithCancel(c.ctx)
	cancel()
	for what, do := range map[string]func() error{
		"Put":           func() error { _, _, err := c.Put(ctx, laneA, []byte("y"), ""); return err },
		"Get":           func() error { _, err := c.Get(ctx, seq); return err },
		"Save":          func() error { return c.Save(ctx, id(1, 1), nil, 0) },
		"SaveAll":       func() error { return c.SaveAll(ctx, []storage.EncodedRecord{{ID: id(1, 1)}}, 0) },
		"AckAll":        func() error { return c.AckAll(ctx, deliveries) },
		"Load":          func() error { _, err := c.Load(ctx, id(1, 1)); return err },
		"Backlogs":      func() error { _, err := c.Backlogs(ctx); return err },
		"AddDeadLetter": func() error { return c.AddDeadLetter(ctx, laneA, id(1, 1), []byte("x")) },
	} {
		start := time.Now()
		if err := do(); err == nil {
			c.Errorf("%s: got no error", what)
		}
		if took := time.Since(start); took > maxWait/2 {
			c.Errorf("%s: got an error after %v, want it immediately", what, took)
		}
	}
}
