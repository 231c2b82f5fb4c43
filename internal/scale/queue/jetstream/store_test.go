package jetstream

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

var lane = storage.LaneOf(function.Ref{Namespace: "default", Name: "echo"})

func testLog(t testing.TB) *slog.Logger {
	return slog.New(slog.NewTextHandler(&testWriter{t: t}, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

// testWriter writes to the test's log until the test has ended.
type testWriter struct {
	mu   sync.Mutex
	t    testing.TB
	once sync.Once
	done bool
}

func (w *testWriter) Write(p []byte) (int, error) {
	w.once.Do(func() {
		w.t.Cleanup(func() { w.mu.Lock(); w.done = true; w.mu.Unlock() })
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.done {
		w.t.Log(strings.TrimSpace(string(p)))
	}
	return len(p), nil
}

func open(t testing.TB, cfg Config) *Store {
	t.Helper()
	if cfg.Log == nil {
		cfg.Log = testLog(t)
	}
	s, err := Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func openEmbedded(t testing.TB) *Store { return open(t, Config{Dir: t.TempDir()}) }

func put(t testing.TB, s *Store, lane storage.Lane, data string) uint64 {
	t.Helper()
	seq, _, err := s.Put(t.Context(), lane, []byte(data), "")
	if err != nil {
		t.Fatal(err)
	}
	return seq
}

// Fetch is FetchWithin for tests in which the size does not matter.
func (s *Store) Fetch(ctx context.Context, lane storage.Lane, n int, wait time.Duration) ([]storage.Delivery, error) {
	return s.FetchWithin(ctx, lane, n, maxPullBytes, wait)
}

func fetch(t testing.TB, s *Store, lane storage.Lane, n int) []storage.Delivery {
	t.Helper()
	all, err := s.Fetch(t.Context(), lane, n, 5*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func ack(t testing.TB, all ...storage.Delivery) {
	t.Helper()
	for _, d := range all {
		if err := d.Ack(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

func backlog(t testing.TB, s *Store, lane storage.Lane) storage.Backlog {
	t.Helper()
	all, err := s.Backlogs(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return all[lane]
}

func checkBacklog(t testing.TB, s *Store, want storage.Backlog) {
	t.Helper()
	if got := backlog(t, s, lane); got != want {
		t.Fatalf("got backlog %+v, want %+v", got, want)
	}
}

var waitFor = programtest.Eventually

func newID(seq uint64) storage.ID {
	id := storage.ID{Seq: seq}
	rand.Read(id.Nonce[:])
	return id
}

func TestPutGetFetchAck(t *testing.T) {
	t.Parallel()
	s := openEmbedded(t)
	first := put(t, s, lane, "one")
	put(t, s, lane, "two")
	put(t, s, storage.CallbackLane, "other lane")
	checkBacklog(t, s, storage.Backlog{Items: 2})
	item, err := s.Get(t.Context(), first)
	if err != nil || string(item.Data) != "one" || item.Lane != lane || item.Seq != first || time.Since(item.Stored) > time.Minute {
		t.Fatalf("get: got %+v, %v", item, err)
	}
	all := fetch(t, s, lane, 10)
	if len(all) != 2 || string(all[0].Item().Data) != "one" || string(all[1].Item().Data) != "two" ||
		all[0].DeliveryCount() != 1 || all[0].Item().Seq != first || all[0].Item().Lane != lane {
		t.Fatalf("fetch: got %v, want the items in order", all)
	}
	checkBacklog(t, s, storage.Backlog{Items: 2, Delivered: 2})
	ack(t, all[0])
	if _, err := s.Get(t.Context(), first); !errors.Is(err, storage.ErrNotFound) {
		t.Fatalf("get of an acknowledged item: got %v, want ErrNotFound", err)
	}
	if oldest, err := s.OldestItem(t.Context(), lane, 0); err != nil || string(oldest.Data) != "two" {
		t.Fatalf("oldest: got %+v, %v, want the second item", oldest, err)
	}
	ack(t, all[1])
	if _, err := s.OldestItem(t.Context(), lane, 0); !errors.Is(err, storage.ErrNotFound) {
		t.Fatalf("oldest of an empty lane: got %v, want ErrNotFound", err)
	}
	checkBacklog(t, s, storage.Backlog{})
}

func TestPutWithSameKeyIsStoredOnce(t *testing.T) {
	t.Parallel()
	s := openEmbedded(t)
	seq1, dup1, err1 := s.Put(t.Context(), lane, []byte("a"), "key")
	seq2, dup2, err2 := s.Put(t.Context(), lane, []byte("b"), "key")
	seq3, dup3, err3 := s.Put(t.Context(), storage.CallbackLane, []byte("c"), "key")
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	if dup1 || !dup2 || dup3 || seq1 != seq2 || seq3 == seq1 {
		t.Fatalf("got items %d (duplicate %v), %d (%v), %d (%v); want only the second as a duplicate", seq1, dup1, seq2, dup2, seq3, dup3)
	}
	if _, dup, err := s.Put(t.Context(), lane, nil, "a key\r\nwith: any\x00thing"); err != nil || dup {
		t.Fatal(dup, err)
	}
}

func TestRetryDelaysDelivery(t *testing.T) {
	t.Parallel()
	s := openEmbedded(t)
	put(t, s, lane, "x")
	d := fetch(t, s, lane, 1)[0]
	if err := d.Retry(t.Context(), 700*time.Millisecond); err != nil {
		t.Fatal(err)
	}
	due := time.Now().Add(600 * time.Millisecond)
	checkBacklog(t, s, storage.Backlog{Items: 1, Delivered: 1})
	if all, err := s.Fetch(t.Context(), lane, 1, 0); len(all) > 0 || err != nil {
		t.Fatalf("fetch before the delay has ended: got %v, %v", all, err)
	}
	waitFor(t, "the end of the delay", func() bool { return backlog(t, s, lane) == storage.Backlog{Items: 1} })
	d = fetch(t, s, lane, 1)[0]
	if time.Now().Before(due) || d.DeliveryCount() != 2 {
		t.Fatalf("got delivery %d, %v before the end of the delay", d.DeliveryCount(), time.Until(due))
	}
	if err := d.Retry(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	d = fetch(t, s, lane, 1)[0]
	ack(t, d)
}

func TestLeaseEndsWithoutExtend(t *testing.T) {
	t.Parallel()
	s := open(t, Config{Dir: t.TempDir(), Lease: time.Second})
	put(t, s, lane, "extended")
	put(t, s, lane, "not extended")
	items := fetch(t, s, lane, 2)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	go func() {
		for wait.Sleep(ctx, 200*time.Millisecond) == nil {
			items[0].Extend()
		}
	}()
	again := fetch(t, s, lane, 2)
	if len(again) != 1 || string(again[0].Item().Data) != "not extended" || again[0].DeliveryCount() != 2 {
		t.Fatalf("got %v, want the item without Extend", again)
	}
	ack(t, again...)
	ack(t, items[0])
}

//test:slow
func TestRemovedItemIsNotDeliveredAgain(t *testing.T) {
	t.Parallel()
	s := open(t, Config{Dir: t.TempDir(), Lease: time.Second})
	seq := put(t, s, lane, "x")
	fetch(t, s, lane, 1)
	if err := s.Remove(t.Context(), seq); err != nil {
		t.Fatal(err)
	}
	if err := s.Remove(t.Context(), seq); !errors.Is(err, storage.ErrNotFound) {
		t.Fatalf("second Remove: got %v, want ErrNotFound", err)
	}
	if all, err := s.Fetch(t.Context(), lane, 1, 2*time.Second); len(all) > 0 || err != nil {
		t.Fatalf("fetch of a removed item: got %v, %v", all, err)
	}
	checkBacklog(t, s, storage.Backlog{})
}

func TestCanceledFetchReturnsItems(t *testing.T) {
	t.Parallel()
	s := openEmbedded(t)
	for i := range 20 {
		ctx, cancel := context.WithCancel(t.Context())
		fetched := make(chan int)
		go func() {
			all, _ := s.Fetch(ctx, lane, 1, 10*time.Second)
			for _, d := range all {
				d.Ack(t.Context())
			}
			fetched <- len(all)
		}()
		if i%2 == 0 {
			time.Sleep(time.Duration(i) * 200 * time.Microsecond)
		}
		go cancel()
		put(t, s, lane, "x")
		if <-fetched == 0 {
			// The item must be available at once, not after its lease of 15 s.
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			all, err := s.Fetch(ctx, lane, 1, 10*time.Second)
			cancel()
			if len(all) != 1 || err != nil {
				t.Fatalf("round %d: got %v, %v, want the item of the canceled fetch", i, all, err)
			}
			ack(t, all...)
		}
	}
}

func TestConcurrentFetch(t *testing.T) {
	t.Parallel()
	s := openEmbedded(t)
	const items = 300
	for i := range items {
		put(t, s, lane, fmt.Sprint(i))
	}
	var mu sync.Mutex
	seen := map[string]int{}
	var group sync.WaitGroup
	for range 8 {
		group.Go(func() {
			for {
				all, err := s.Fetch(t.Context(), lane, 7, 200*time.Millisecond)
				if err != nil {
					t.Error(err)
				}
				if len(all) == 0 {
					return
				}
				for _, d := range all {
					mu.Lock()
					seen[string(d.Item().Data)]++
					mu.Unlock()
					if err := d.Ack(t.Context()); err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
	group.Wait()
	if len(seen) != items {
		t.Fatalf("got %d items, want %d", len(seen), items)
	}
	for data, n := range seen {
		if n != 1 {
			t.Errorf("item %s: got %d deliveries, want 1", data, n)
		}
	}
}

func TestRecords(t *testing.T) {
	t.Parallel()
	s := openEmbedded(t)
	ctx := t.Context()
	id := newID(12345)
	if _, err := s.Load(ctx, id); !errors.Is(err, storage.ErrNotFound) {
		t.Fatal(err)
	}
	if _, err := s.FindByNonce(ctx, id.Nonce); !errors.Is(err, storage.ErrNotFound) {
		t.Fatal(err)
	}
	for _, text := range []string{"first", "second"} {
		if err := s.Save(ctx, id, []byte(text), time.Hour); err != nil {
			t.Fatal(err)
		}
		if got, err := s.Load(ctx, id); err != nil || string(got) != text {
			t.Fatalf("got record %q, %v, want %q", got, err, text)
		}
	}
	if found, err := s.FindByNonce(ctx, id.Nonce); found != id || err != nil {
		t.Fatal(found, err)
	}
	short := newID(7)
	if err := s.Save(ctx, short, []byte("x"), time.Millisecond); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the record is deleted", func() bool {
		_, err := s.Load(ctx, short)
		return errors.Is(err, storage.ErrNotFound)
	})
}

func TestOldestRecordsAreDeleted(t *testing.T) {
	t.Parallel()
	s := open(t, Config{Dir: t.TempDir(), MaxRecords: 3})
	var ids []storage.ID
	for i := range 5 {
		ids = append(ids, newID(uint64(i+1)))
		if err := s.Save(t.Context(), ids[i], []byte("x"), time.Hour); err != nil {
			t.Fatal(err)
		}
	}
	for i, id := range ids {
		if _, err := s.Load(t.Context(), id); errors.Is(err, storage.ErrNotFound) != (i < 2) {
			t.Errorf("record %d: got %v, want only the first two deleted", i, err)
		}
	}
}

func TestDeadLetters(t *testing.T) {
	t.Parallel()
	s := openEmbedded(t)
	ctx := t.Context()
	dotted := storage.Lane("call.default.echo.v2")
	ids := []storage.ID{newID(1), newID(2), newID(3), newID(4)}
	for i, lane := range []storage.Lane{lane, dotted, lane, storage.CallbackLane} {
		for range 2 {
			if err := s.AddDeadLetter(ctx, lane, ids[i], []byte{byte(i)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	var after uint64
	for i, want := range ids {
		got, err := s.OldestDeadLetter(ctx, "", after)
		if err != nil || got.ID != want || !bytes.Equal(got.Data, []byte{byte(i)}) {
			t.Fatalf("dead letter %d: got %+v, %v", i, got, err)
		}
		after = got.Seq
	}
	if got, err := s.OldestDeadLetter(ctx, dotted, 0); err != nil || got.ID != ids[1] || got.Lane != dotted {
		t.Fatalf("one lane: got %+v, %v", got, err)
	}
	letter, err := s.LoadDeadLetter(ctx, ids[1])
	if err != nil || letter.Lane != dotted || letter.ID != ids[1] {
		t.Fatalf("load: got %+v, %v", letter, err)
	}
	if err := s.DeleteDeadLetter(ctx, ids[1]); err != nil {
		t.Fatal(err)
	}
	if _, err := s.LoadDeadLetter(ctx, ids[1]); !errors.Is(err, storage.ErrNotFound) {
		t.Fatal(err)
	}
	if err := s.DeleteDeadLetter(ctx, ids[1]); !errors.Is(err, storage.ErrNotFound) {
		t.Fatal(err)
	}
}

func TestPutLimits(t *testing.T) {
	t.Parallel()
	s := open(t, Config{Dir: t.TempDir(), MaxLane: 2, MaxBytes: 1 << 20, MaxData: 1 << 19})
	put(t, s, lane, "1")
	put(t, s, lane, "2")
	if _, _, err := s.Put(t.Context(), lane, nil, ""); !errors.Is(err, storage.ErrFull) {
		t.Fatalf("put into a full lane: got %v, want ErrFull", err)
	}
	put(t, s, "call.default.other", "another lane has space")
	if _, _, err := s.Put(t.Context(), lane, make([]byte, 1<<19+1), ""); !errors.Is(err, storage.ErrTooLarge) {
		t.Fatalf("put of a large item: got %v, want ErrTooLarge", err)
	}
	put(t, s, "call.default.large", strings.Repeat("x", 1<<19))
	if _, _, err := s.Put(t.Context(), "call.default.large", make([]byte, 1<<19), ""); !errors.Is(err, storage.ErrFull) {
		t.Fatalf("put into a full store: got %v, want ErrFull", err)
	}
	for _, invalid := range []storage.Lane{"", "call.*.x", "call.>", "a b", "call..x", "call.a.", "a/b", "a\n"} {
		if _, _, err := s.Put(t.Context(), invalid, nil, ""); err == nil {
			t.Errorf("put into lane %q: got no error", invalid)
		}
		if _, err := s.Fetch(t.Context(), invalid, 1, 0); err == nil {
			t.Errorf("fetch from lane %q: got no error", invalid)
		}
	}
}

func TestNotify(t *testing.T) {
	t.Parallel()
	s := openEmbedded(t)
	if err := s.Notify([]byte("news")); err != nil {
		t.Fatal(err)
	}
	select {
	case news := <-s.Notifications():
		if string(news) != "news" {
			t.Fatalf("got notification %q", news)
		}
	case <-time.After(30 * time.Second):
		t.Fatal("got no notification")
	}
}

func TestReopen(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := open(t, Config{Dir: dir})
	secret, err := s.Secret(t.Context())
	if err != nil || secret == [32]byte{} {
		t.Fatal(secret, err)
	}
	seq := put(t, s, lane, "x")
	put(t, s, lane, "y")
	if d := fetch(t, s, lane, 1)[0]; d.Item().Seq != seq {
		t.Fatal(d.Item())
	} else if err := d.Retry(t.Context(), time.Hour); err != nil {
		t.Fatal(err)
	}
	s.Close()
	s = open(t, Config{Dir: dir})
	if again, err := s.Secret(t.Context()); err != nil || again != secret {
		t.Fatal(again, err)
	}
	all := fetch(t, s, lane, 2)
	if len(all) != 2 || all[0].Item().Seq != seq || string(all[1].Item().Data) != "y" {
		t.Fatalf("got %v, want both items", all)
	}
	checkBacklog(t, s, storage.Backlog{Items: 2, Delivered: 2})
}

func TestLeasesEndWhenStoreReopens(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := open(t, Config{Dir: dir, Lease: time.Hour})
	put(t, s, lane, "x")
	put(t, s, lane, "delayed")
	put(t, s, lane, "y")
	ds := fetch(t, s, lane, 2)
	if err := ds[1].Retry(t.Context(), time.Hour); err != nil {
		t.Fatal(err)
	}
	s.Close()
	s = open(t, Config{Dir: dir, Lease: time.Hour})
	checkBacklog(t, s, storage.Backlog{Items: 3})
	for _, d := range fetch(t, s, lane, 3) {
		if d.DeliveryCount() != 2 {
			t.Fatalf("item %s: got delivery %d, want 2", d.Item().Data, d.DeliveryCount())
		}
		ack(t, d)
	}
	checkBacklog(t, s, storage.Backlog{})
}

func TestIdleConsumerIsDeletedAndRecreated(t *testing.T) {
	t.Parallel()
	s := openEmbedded(t)
	consumers := func() (n int) {
		info, err := s.calls.queue.Info(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return info.State.Consumers
	}
	put(t, s, lane, "x")
	put(t, s, "call.default.busy", "y")
	ack(t, fetch(t, s, lane, 1)...)
	fetch(t, s, "call.default.busy", 1)
	now, empty := time.Now(), map[storage.Lane]time.Time{}
	for i, want := range []int{2, 2, 1} {
		if err := s.calls.deleteIdleConsumers(t.Context(), now.Add(time.Duration(i)*idleTimeout*6/10), empty); err != nil {
			t.Fatal(err)
		}
		if got := consumers(); got != want {
			t.Fatalf("round %d: got %d consumers, want %d", i, got, want)
		}
	}
	put(t, s, lane, "again")
	ack(t, fetch(t, s, lane, 1)...)
	// Another instance deletes the consumer.
	if err := s.calls.queue.DeleteConsumer(t.Context(), consumerName(lane)); err != nil {
		t.Fatal(err)
	}
	put(t, s, lane, "and again")
	ack(t, fetch(t, s, lane, 1)...)
}

// A server that was killed can forget an item: it is stored, but its consumer will not deliver it.
func TestForgottenItemIsDelivered(t *testing.T) {
	t.Parallel()
	s := open(t, Config{Dir: t.TempDir(), Lease: time.Second})
	put(t, s, lane, "x")
	fetch(t, s, lane, 1)
	// With this setting, the consumer forgets the item when its lease ends.
	config := s.calls.consumerConfig(lane)
	config.MaxDeliver = 1
	if _, err := s.js.UpdateConsumer(t.Context(), s.queueName(), config); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the consumer has forgotten the item", func() bool {
		c, err := s.calls.queue.Consumer(t.Context(), consumerName(lane))
		return err == nil && c.CachedInfo().NumAckPending == 0
	})
	if _, err := s.js.UpdateConsumer(t.Context(), s.queueName(), s.calls.consumerConfig(lane)); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the item is delivered", func() bool {
		backlog(t, s, lane)
		all, err := s.Fetch(t.Context(), lane, 1, 0)
		if err != nil {
			t.Fatal(err)
		}
		ack(t, all...)
		return len(all) == 1
	})
}

// Files of consumers would slow down the start and the end of the embedded server.
func TestConsumersHaveNoFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := open(t, Config{Dir: dir})
	put(t, s, "call.ns.a", "x")
	fetch(t, s, "call.ns.a", 1)
	if files, _ := filepath.Glob(filepath.Join(dir, queueDir, "obs", "*")); len(files) > 0 {
		t.Errorf("got files %v, want none", files)
	}
}

func embeddedCallsOf(s *Store) *embeddedCalls { return s.ItemStore.(*embeddedCalls) }
