package jetstream

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/natstest"
	"github.com/weir-run/weir/test/support/programtest"
)

func openLogged(t *testing.T, cfg Config) (*Store, *programtest.Log) {
	t.Helper()
	log := &programtest.Log{}
	cfg.Log = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	return open(t, cfg), log
}

//test:slow
func TestLimitOfConsumers(t *testing.T) {
	t.Parallel()
	server := startNATS(t, "accounts { A { jetstream { max_consumers: 2 }, users: [{user: a, password: a}] } }")
	s := openAt(t, Config{URL: server.URL, User: "a", Password: "a"})
	for _, lane := range []storage.Lane{"a", "b", "c"} {
		put(t, s, lane, "x")
	}
	a, b := fetch(t, s, "a", 1), fetch(t, s, "b", 1)
	if _, err := s.Fetch(t.Context(), "c", 1, 0); err == nil || !strings.Contains(err.Error(), "max_consumers") {
		t.Errorf("while all consumers are in use: got %v, want the name of the limit", err)
	}
	ack(t, a...)
	waitFor(t, "the third lane gets the consumer of the empty one", func() bool {
		got, _ := s.Fetch(t.Context(), "c", 1, time.Second)
		return len(got) == 1
	})
	if _, err := s.calls.queue.Consumer(t.Context(), consumerName("b")); err != nil {
		t.Errorf("the consumer that is in use: %v", err)
	}
	ack(t, b...)
}

func TestLimitOfBatch(t *testing.T) {
	t.Parallel()
	s := openAt(t, Config{URL: natstest.New(t, natstest.Options{JetStream: "limits { max_request_batch: 2, max_ack_pending: 100 }"}).URL})
	for range 3 {
		put(t, s, lane, "x")
	}
	if got := fetch(t, s, lane, 16); len(got) == 0 || len(got) > 2 {
		t.Fatalf("got %d items, want 1 or 2", len(got))
	}
	// Somebody changes the consumer while weir uses it.
	config := s.calls.consumerConfig(lane)
	config.MaxRequestExpires, config.MaxRequestMaxBytes = time.Millisecond, 100
	if _, err := s.calls.queue.UpdateConsumer(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	if got := fetch(t, s, lane, 16); len(got) == 0 {
		t.Error("got no items from the changed consumer")
	}
}

func TestLimitOfDuplicateWindow(t *testing.T) {
	t.Parallel()
	server := natstest.New(t, natstest.Options{JetStream: `limits { duplicate_window: "1m" }`})
	for range 2 { // creates the streams, and finds them
		s, log := openLogged(t, Config{URL: server.URL, Window: 10 * time.Minute})
		if got := s.calls.queue.CachedInfo().Config.Duplicates; got != time.Minute {
			t.Errorf("got a window of %v, want 1m", got)
		}
		if !strings.Contains(log.String(), "WEIR_ASYNC_WINDOW") || !strings.Contains(log.String(), "duplicate_window") {
			t.Error("the log does not name the settings")
		}
	}
}

func TestLimitOfPayload(t *testing.T) {
	t.Parallel()
	if _, log := openLogged(t, Config{URL: startNATS(t, "").URL, MaxData: 1 << 20}); !strings.Contains(log.String(), "max_payload") {
		t.Error("the log does not name max_payload")
	}
}

func TestLimitOfStreams(t *testing.T) {
	t.Parallel()
	server := startNATS(t, "accounts { A { jetstream { max_streams: 2 }, users: [{user: a, password: a}] } }")
	if _, err := Open(t.Context(), Config{URL: server.URL, User: "a", Password: "a"}); !strings.Contains(fmt.Sprint(err), "max_streams") {
		t.Errorf("got %v, want the name of the limit", err)
	}
}

// A cluster of NATS 2.11 remembers the ID of a message that it has rejected.
//
//test:slow
func TestKeyOfRejectedItemCanBeUsedAgain(t *testing.T) {
	t.Parallel()
	url, _ := startCluster(t)
	s := openAt(t, Config{URL: url, Replicas: 3, MaxLane: 1})
	first := put(t, s, lane, "first")
	for i := range 3 {
		if _, _, err := s.Put(t.Context(), lane, []byte("x"), "key"); !errors.Is(err, storage.ErrFull) {
			t.Fatalf("attempt %d: got %v, want %v", i, err, storage.ErrFull)
		}
	}
	if err := s.Remove(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	seq, duplicate, err := s.Put(t.Context(), lane, []byte("x"), "key")
	if err != nil || duplicate {
		t.Fatalf("with space: got duplicate %t, %v", duplicate, err)
	}
	if again, duplicate, err := s.Put(t.Context(), lane, []byte("x"), "key"); err != nil || !duplicate || again != seq {
		t.Errorf("repeated: got item %d, duplicate %t, %v; want a duplicate of %d", again, duplicate, err, seq)
	}
	// An ID that the cluster is still storing must not be taken for a rejected one.
	var group sync.WaitGroup
	for range 16 {
		group.Go(func() {
			if _, _, err := s.Put(t.Context(), "other", []byte("x"), "key"); err != nil {
				t.Errorf("at the same time: %v", err)
			}
		})
	}
	group.Wait()
}

//test:slow
func TestDomain(t *testing.T) {
	t.Parallel()
	port := programtest.FreePort(t)
	natstest.New(t, natstest.Options{JetStream: "domain: hub", Config: fmt.Sprintf("leafnodes { listen: 127.0.0.1:%d }", port)})
	leaf := natstest.New(t, natstest.Options{NoJetStream: true, Config: fmt.Sprintf("leafnodes { remotes: [{url: \"nats://127.0.0.1:%d\"}] }", port)})
	var s *Store
	programtest.WaitFor(t, "the store opens through the leaf node", func() (err error) {
		s, err = Open(t.Context(), Config{URL: leaf.URL, Domain: "hub"})
		return err
	})
	defer s.Close()
	put(t, s, lane, "x")
	ack(t, fetch(t, s, lane, 1)...)
	checkBacklog(t, s, storage.Backlog{})
	if _, err := Open(t.Context(), Config{URL: leaf.URL}); !strings.Contains(fmt.Sprint(err), "WEIR_NATS_DOMAIN") {
		t.Errorf("without the domain: got %v, want the name of the setting", err)
	}
}
