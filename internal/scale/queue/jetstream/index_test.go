package jetstream

import (
	"bytes"
	"crypto/rand"
	"errors"
	"maps"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/embedded"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// smallLimit has room for about 1,200 records, or as many dead letters.
const smallLimit = 2 << 20

func withLimit(dir string, limit *atomic.Int64) Config {
	return Config{Dir: dir, MemoryLimit: limit.Load}
}

func randomID(seq int) storage.ID {
	id := storage.ID{Seq: uint64(seq + 1)}
	rand.Read(id.Nonce[:])
	return id
}

// addMany stores n messages without waiting for each.
func addMany(t *testing.T, s *Store, n int, message func(storage.ID) *nats.Msg) {
	t.Helper()
	for i := 0; i < n; {
		var batch []*nats.Msg
		for ; i < n && len(batch) < 200; i++ {
			batch = append(batch, message(randomID(i)))
		}
		if err := s.requestAll(t.Context(), nil, batch, checkStored); err != nil {
			t.Fatal(err)
		}
	}
}

func addRecords(t *testing.T, s *Store, n int) {
	t.Helper()
	addMany(t, s, n, func(id storage.ID) *nats.Msg { return s.outcomes.recordMessage(id, make([]byte, 300), time.Hour) })
}

func addLetters(t *testing.T, s *Store, lane storage.Lane, n int) {
	t.Helper()
	addMany(t, s, n, func(id storage.ID) *nats.Msg {
		return &nats.Msg{Subject: s.deadLetters.deadLetterSubject(laneToken(lane), id.String()), Data: make([]byte, 600)}
	})
}

func countRecords(t *testing.T, s *Store) int64 {
	t.Helper()
	if err := embeddedCallsOf(s).server.UpdateLimits(t.Context()); err != nil {
		t.Fatal(err)
	}
	stream, err := s.js.Stream(t.Context(), s.cfg.recordsName())
	if err != nil {
		t.Fatal(err)
	}
	return int64(stream.CachedInfo().State.Msgs)
}

func TestRecordsMakeRoomForDeadLetters(t *testing.T) {
	t.Parallel()
	var limit atomic.Int64
	limit.Store(smallLimit)
	s := open(t, withLimit(t.TempDir(), &limit))
	share := embedded.IndexShare(smallLimit)
	addRecords(t, s, 1500)
	if got := countRecords(t, s); got != share/embedded.RecordCost {
		t.Errorf("got %d records, want %d", got, share/embedded.RecordCost)
	}
	addLetters(t, s, lane, 800)
	if got, want := countRecords(t, s), (share-800*embedded.LetterCost)/embedded.RecordCost; got < want || got > want+10 {
		t.Errorf("beside dead letters: got %d records, want %d", got, want)
	}
	if u, err := s.DeadLetterUsage(t.Context()); err != nil || u.Items[lane] != 800 || u.MaxTotal < 800 || u.MaxTotal > 1300 {
		t.Errorf("got %+v, %v", u, err)
	}
	limit.Store(100 * smallLimit)
	before := countRecords(t, s)
	addRecords(t, s, 1000)
	if got := countRecords(t, s); got != before+1000 {
		t.Errorf("with more memory: got %d records, want %d", got, before+1000)
	}
}

func TestOverfullStoreOpensWholeOrNotAtAll(t *testing.T) {
	t.Parallel()
	var limit atomic.Int64
	cfg := withLimit(t.TempDir(), &limit)
	s := open(t, cfg)
	addMany(t, s, 900, func(id storage.ID) *nats.Msg { // with fixed IDs, because their number is estimated from their hashes
		return s.outcomes.recordMessage(storage.ID{Seq: id.Seq}, make([]byte, 300), time.Hour)
	})
	addLetters(t, s, lane, 600)
	replaced := storage.ID{Seq: 901}
	for range 1000 { // these stay in the files
		if err := s.Save(t.Context(), replaced, []byte("running"), time.Hour); err != nil {
			t.Fatal(err)
		}
	}
	s.Close()

	limit.Store(smallLimit / 2)
	if _, err := Open(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "600 dead letters and about 90") || !strings.Contains(err.Error(), "limit of 128 MiB") {
		t.Fatalf("got %v", err)
	}
	limit.Store(smallLimit)
	s = open(t, cfg)
	if got := countRecords(t, s); got != 901 {
		t.Errorf("got %d of 901 records", got)
	}
	addRecords(t, s, 500)
	if got := countRecords(t, s); got > 910 {
		t.Errorf("the store has grown to %d records", got)
	}
	s.Close()
	open(t, cfg)
}

func TestLaneWithManyRetriesGetsNoFirstDeliveries(t *testing.T) {
	t.Parallel()
	var limit atomic.Int64
	limit.Store(smallLimit / 4)
	s := open(t, withLimit(t.TempDir(), &limit))
	const more = 20
	for range embedded.MinDeliveries + more {
		put(t, s, lane, "fails")
	}
	var delayed []storage.Delivery
	for len(delayed) < embedded.MinDeliveries {
		delayed = append(delayed, fetch(t, s, lane, 100)...)
	}
	for _, d := range delayed {
		if err := d.Retry(t.Context(), time.Hour); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := s.Fetch(t.Context(), lane, 1, 0); len(got) > 0 || err != nil {
		t.Errorf("got %d more items, %v", len(got), err)
	}
	want := storage.Backlog{Items: embedded.MinDeliveries + more, Delivered: embedded.MinDeliveries, Withheld: more}
	if got, err := s.Backlogs(t.Context()); err != nil || got[lane] != want {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	put(t, s, "other", "works")
	if len(fetch(t, s, "other", 1)) != 1 {
		t.Error("another lane gets no item")
	}
	if err := s.RedeliverNow(lane, []storage.Receipt{delayed[0].Receipt()}); err != nil {
		t.Fatal(err)
	}
	if got := fetch(t, s, lane, 10); len(got) != 1 || got[0].DeliveryCount() != 2 {
		t.Errorf("got %d items, want one retry", len(got))
	}
	limit.Store(100 * smallLimit)
	programtest.Eventually(t, "more memory lets the others start", func() bool {
		got, _ := s.Fetch(t.Context(), lane, more, 0)
		return len(got) > 0 && got[len(got)-1].DeliveryCount() == 1
	})
}

func TestDatasetWaitsForAShortLaneWhenKeysHaveNoRoom(t *testing.T) {
	t.Parallel()
	var limit atomic.Int64
	limit.Store(smallLimit)
	s := open(t, withLimit(t.TempDir(), &limit))
	embeddedCallsOf(s).nonces.shortLane = 10
	putOnce := func() error {
		ref, _ := storage.RefOf(lane)
		m := &storage.Message{Function: ref, Method: "POST", Path: "/", Nonce: randomID(0).Nonce, Keyed: true}
		_, _, err := s.PutOnce(t.Context(), lane, m.Encode(), m.Nonce, storage.Ahead{})
		return err
	}
	const maxKeys = 2140 // what fits into smallLimit
	for range embeddedCallsOf(s).nonces.shortLane + maxKeys {
		if err := putOnce(); err != nil {
			t.Fatal(err)
		}
	}
	countRecords(t, s)
	if err := putOnce(); !errors.Is(err, storage.ErrFull) {
		t.Fatalf("got %v", err)
	}
	if _, err := s.RemoveOldest(t.Context(), lane, 1, 1<<30); err != nil {
		t.Fatal(err)
	}
	programtest.Eventually(t, "the empty lane takes a call", func() bool { return putOnce() == nil })
}

// The dead letters fill three files, and some of each are deleted in each way.
func TestDeadLettersAreCountedFromTheFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := open(t, Config{Dir: dir})
	lanes := []storage.Lane{"call.a.first", "call.a.second", "call.a.third"}
	want := map[storage.Lane]int{}
	for i := range 90 {
		id, l := randomID(i), lanes[i%3]
		err := s.AddDeadLetter(t.Context(), l, id, bytes.Repeat([]byte("x"), 1+i%2*400_000))
		if i%10 == 0 {
			err = errors.Join(err, s.DeleteDeadLetter(t.Context(), id))
		} else if l != lanes[0] || i >= 60 {
			want[l]++
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.DeleteDeadLetters(t.Context(), lanes[0], 60); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if got, err := s.CountDeadLetters(t.Context()); err != nil || !maps.Equal(got, want) {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}
		s.Close()
		s = open(t, Config{Dir: dir})
	}
}

// A new version of the server may need more memory for an entry.
//
//test:slow
func TestCostsCoverTheIndex(t *testing.T) { // not parallel: it measures the memory of the process
	const n = 40_000
	s := openEmbedded(t)
	for _, kind := range []struct {
		name string
		cost int64
		add  func()
	}{
		{"record", embedded.RecordCost, func() { addRecords(t, s, n) }},
		{"dead letter", embedded.LetterCost, func() { addLetters(t, s, lane, n) }},
	} {
		kind.add() // the first ones also fill buffers
		before := indexSize()
		kind.add()
		got := (indexSize() - before) / n
		t.Logf("%s: %d bytes", kind.name, got)
		if got > kind.cost*11/10 {
			t.Errorf("a %s takes %d bytes, and %d are assumed", kind.name, got, kind.cost)
		}
	}
}

// indexSize returns the size of the small objects in the heap, which leaves out the buffers of blocks.
func indexSize() (bytes int64) {
	heapSize()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	for _, class := range m.BySize {
		bytes += int64(class.Size) * int64(class.Mallocs-class.Frees)
	}
	return bytes
}
