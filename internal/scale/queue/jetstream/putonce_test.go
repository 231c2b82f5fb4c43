package jetstream

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func keyedCall() *storage.Message {
	return &storage.Message{Function: function.Ref{Namespace: "default", Name: "echo"}, Method: "POST", Path: "/",
		Header: http.Header{}, Accepted: time.Now(), Nonce: newID(0).Nonce, Keyed: true}
}

// putOnce checks that m is a duplicate of the item earlier, or new if that is 0.
func putOnce(t *testing.T, s *Store, m *storage.Message, earlier uint64) uint64 {
	t.Helper()
	seq, duplicate, err := s.PutOnce(t.Context(), lane, m.Encode(), m.Nonce, storage.Ahead{})
	if err != nil || duplicate != (earlier != 0) || duplicate && seq != earlier {
		t.Fatalf("got item %d, duplicate %v, %v; the earlier item is %d", seq, duplicate, err, earlier)
	}
	return seq
}

//test:slow
func TestKeyHasARecordOnlyIfItNeedsOne(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		store     *Store
		header    string
		resultTTL time.Duration
		records   uint64
	}{
		"dataset":             {openEmbedded(t), storage.HeaderDataset, time.Hour, 0},
		"other client":        {openEmbedded(t), "Other", time.Hour, 1},
		"short-lived results": {openEmbedded(t), storage.HeaderDataset, time.Second, 1},
		"external server":     {openAt(t, Config{URL: startNATS(t, "").URL}), storage.HeaderDataset, time.Hour, 1},
	} {
		q, err := queue.New(queue.Config{Store: c.store, Fleet: fleet.New(fleet.Config{}), Log: testLog(t), ResultTTL: c.resultTTL})
		if err != nil {
			t.Fatal(err)
		}
		for i := range 2 {
			m := keyedCall()
			m.Header.Set(c.header, "1")
			if id, duplicate, err := q.Submit(t.Context(), m, "key"); err != nil || id.Seq != 1 || duplicate != (i > 0) {
				t.Errorf("%s, submit %d: got %v, duplicate %v, %v", name, i, id, duplicate, err)
			}
		}
		if records, err := c.store.LastRecordSequence(t.Context()); err != nil || records != c.records {
			t.Errorf("%s: got %d records, %v, want %d", name, records, err, c.records)
		}
	}
}

func TestPutOnceKnowsCallsAfterPruningAndRestart(t *testing.T) {
	t.Parallel()
	cfg := Config{Dir: t.TempDir(), Window: time.Hour}
	s := open(t, cfg)
	ended, queued := keyedCall(), keyedCall()
	first, second := putOnce(t, s, ended, 0), putOnce(t, s, queued, 0)
	if err := s.Save(t.Context(), storage.ID{Nonce: ended.Nonce, Seq: first}, []byte("result"), time.Hour); err != nil {
		t.Fatal(err)
	}
	ack(t, fetch(t, s, lane, 1)...)
	waitFor(t, "the removal", func() bool { _, err := s.Get(t.Context(), first); return err != nil })
	embeddedCallsOf(s).noncesOf(lane).pruneAt = 2
	for range 2 {
		putOnce(t, s, ended, first)
		putOnce(t, s, queued, second)
		if n := len(embeddedCallsOf(s).noncesOf(lane).calls); n != 1 {
			t.Errorf("got %d nonces in memory, want that of the queued call", n)
		}
		s.Close()
		s = open(t, cfg)
	}
}

func TestPutOnceReadsOnlyTheWindowAfterARestart(t *testing.T) {
	t.Parallel()
	const expired, recent = 300, 40
	cfg := Config{Dir: t.TempDir(), Window: time.Hour}
	s := open(t, cfg)
	for range expired {
		putOnce(t, s, keyedCall(), 0)
	}
	between, calls := time.Now(), map[uint64]*storage.Message{}
	for range recent {
		m := keyedCall()
		calls[putOnce(t, s, m, 0)] = m
	}
	s.Close()
	s = open(t, cfg)
	l, before := embeddedCallsOf(s).noncesOf(lane), s.conn.Stats().OutMsgs
	if err := l.readUnread(t.Context(), between); err != nil {
		t.Fatal(err)
	}
	if requests := s.conn.Stats().OutMsgs - before; len(l.calls) != recent || requests > expired/2 {
		t.Errorf("got %d nonces by %d requests, want %d by few more", len(l.calls), requests, recent)
	}
	for seq, m := range calls {
		putOnce(t, s, m, seq)
	}
}

func TestPutOnceReadsOnlyTheStartOfALongLane(t *testing.T) {
	t.Parallel()
	cfg, calls := Config{Dir: t.TempDir(), Window: time.Hour}, map[uint64]*storage.Message{}
	s := open(t, cfg)
	embeddedCallsOf(s).nonces.shortLane = 10
	for range 2 * maxParallelPuts {
		m := keyedCall()
		m.Header.Set(storage.HeaderDataset, "1")
		calls[putOnce(t, s, m, 0)] = m
	}
	s.Close()
	s = open(t, cfg)
	embeddedCallsOf(s).nonces.shortLane = 10
	putOnce(t, s, keyedCall(), 0)
	if n := len(embeddedCallsOf(s).noncesOf(lane).calls); n >= len(calls) {
		t.Errorf("got %d nonces, want only the first ones", n)
	}
	embeddedCallsOf(s).nonces.shortLane = defaultShortLane // as if the known calls had ended
	for seq, m := range calls {
		putOnce(t, s, m, seq)
	}
}

// Each call is sent by two clients at once, which give up at any point, also between the write and its acknowledgement.
//
//test:slow
func TestPutOnceStoresNoCallTwiceAfterTimeouts(t *testing.T) {
	t.Parallel()
	const calls = 300
	s := open(t, Config{Dir: t.TempDir(), Window: time.Hour})
	for range calls / 4 {
		var clients sync.WaitGroup
		for range 4 {
			m := keyedCall()
			send := func() {
				for patience := 10 * time.Microsecond; patience < time.Minute; patience += patience / 4 {
					ctx, cancel := context.WithTimeout(t.Context(), patience)
					_, _, err := s.PutOnce(ctx, lane, m.Encode(), m.Nonce, storage.Ahead{})
					cancel()
					if err == nil {
						return
					}
				}
			}
			clients.Go(send)
			clients.Go(send)
		}
		clients.Wait()
	}
	if stored := put(t, s, lane, "last") - 1; stored != calls {
		t.Errorf("got %d items, want %d", stored, calls)
	}
}
