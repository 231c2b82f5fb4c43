package jetstream

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// createOldQueue creates the queue of format 1 with one item, which has the number 1.
func createOldQueue(t testing.TB, cfg Config) {
	t.Helper()
	conn, err := nats.Connect(cfg.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	js, _ := jetstream.New(conn)
	programtest.WaitFor(t, "the old queue is created", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), attemptTimeout)
		defer cancel()
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{
			Name: cfg.queueName(), Subjects: []string{cfg.Name + ".q.>"}, Retention: jetstream.WorkQueuePolicy, Replicas: cfg.Replicas,
		})
		if err == nil {
			_, err = js.Publish(ctx, cfg.Name+".q."+string(lane), []byte("old"), jetstream.WithMsgID("old"))
		}
		return err
	})
}

func queueInfo(t testing.TB, s *Store) (info *jetstream.StreamInfo) {
	t.Helper()
	programtest.WaitFor(t, "the queue exists", func() (err error) {
		ctx, cancel := context.WithTimeout(t.Context(), attemptTimeout)
		defer cancel()
		info, err = s.calls.queue.Info(ctx)
		return err
	})
	return info
}

func waitReplaced(t testing.TB, stores ...*Store) {
	t.Helper()
	for _, s := range stores {
		programtest.Eventually(t, "the old queue is replaced", func() bool { return !s.oldQueue.Load() })
		if config := queueInfo(t, s).Config; config.Retention != jetstream.LimitsPolicy || config.Subjects[0] != s.subject(">") {
			t.Fatalf("the new queue has the settings %+v", config)
		}
	}
}

// openManual opens a store with an empty old queue, which only the test replaces.
func openManual(t testing.TB, cfg Config) *Store {
	t.Helper()
	createOldQueue(t, cfg)
	s := openAt(t, cfg)
	s.stop()
	s.running.Wait()
	if err := s.Remove(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	return s
}

//test:slow
func TestOldQueueIsUsedUntilItIsEmpty(t *testing.T) {
	t.Parallel()
	for _, replicas := range []int{1, 3} {
		t.Run(fmt.Sprint(replicas, " servers"), func(t *testing.T) {
			t.Parallel()
			cfg := Config{Name: "weir", Replicas: replicas}
			if replicas == 1 {
				cfg.URL = startNATS(t, "").URL
			} else {
				cfg.URL, _ = startCluster(t)
			}
			createOldQueue(t, cfg)
			s, other := openAt(t, cfg), openAt(t, cfg)
			last := put(t, s, lane, "new")
			if stream, err := (&streamMigrator{Store: s}).migrate(t.Context(), true); stream == nil || !s.oldQueue.Load() {
				t.Fatalf("the old queue has items, but is not used: %v", err)
			}
			var all []storage.Delivery
			programtest.Eventually(t, "both items are delivered", func() bool {
				all = append(all, fetch(t, other, lane, 2-len(all))...)
				return len(all) == 2
			})
			ack(t, all...)
			waitReplaced(t, s, other)
			ack(t, all[0]) // a repeated acknowledgement
			seq := put(t, s, lane, "after")
			if seq <= last {
				t.Errorf("the first item of the new queue has the number %d, after %d", seq, last)
			}
			programtest.Eventually(t, "the item is delivered", func() bool {
				all, _ = other.Fetch(t.Context(), lane, 1, time.Second)
				return len(all) == 1 && all[0].Item().Seq == seq
			})
		})
	}
}

// replaceSteps is more than the number of requests and responses of a replacement.
const replaceSteps = 24

// atEachStep replaces an old queue for each step of a replacement, and calls interfere at that step, and check at
// the end.
func atEachStep(t *testing.T, test func(t *testing.T, s *Store) (interfere, check func())) {
	url := startNATS(t, "").URL
	var all sync.WaitGroup // not t.Parallel, because most of them wait for a lock
	for step := range replaceSteps {
		all.Go(func() {
			t.Run(fmt.Sprint("step ", step), func(t *testing.T) {
				s := openManual(t, Config{Name: fmt.Sprint("weir", step), URL: url})
				interfere, check := test(t, s)
				steps := 0
				count := func() {
					if steps++; steps == step+1 {
						interfere()
					}
				}
				s.js, _ = jetstream.New(s.conn, jetstream.WithClientTrace(&jetstream.ClientTrace{
					RequestSent:      func(string, []byte) { count() },
					ResponseReceived: func(string, []byte, nats.Header) { count() },
				}))
				_, _ = (&streamMigrator{Store: s}).migrate(t.Context(), true)
				if steps > replaceSteps {
					t.Errorf("a replacement has %d steps: raise replaceSteps", steps)
				}
				check()
			})
		})
	}
	all.Wait()
}

//test:slow
func TestKilledReplacementIsCompleted(t *testing.T) {
	t.Parallel()
	atEachStep(t, func(t *testing.T, s *Store) (interfere, check func()) {
		return s.conn.Close, func() {
			next := openAt(t, s.cfg)
			if seq := put(t, next, lane, "x"); seq <= 1 {
				t.Errorf("the number %d is used again", seq)
			}
			ack(t, fetch(t, next, lane, 1)[0])
			waitReplaced(t, next)
		}
	})
}

//test:slow
func TestPutDuringReplacementIsKept(t *testing.T) {
	t.Parallel()
	atEachStep(t, func(t *testing.T, s *Store) (interfere, check func()) {
		js := s.js
		var stored *jetstream.PubAck
		interfere = func() {
			stored, _ = js.Publish(t.Context(), s.subject(lane), []byte("x"), jetstream.WithRetryAttempts(0))
		}
		return interfere, func() {
			next := openAt(t, s.cfg)
			put(t, next, lane, "y")
			if stored == nil {
				return
			}
			if it, err := next.Get(t.Context(), stored.Sequence); err != nil || string(it.Data) != "x" {
				t.Errorf("item %d was accepted, and is lost: %q, %v", stored.Sequence, it.Data, err)
			}
		}
	})
}

// A second instance must not delete the new queue, which has an item at once.
//
//test:slow
func TestTwoInstancesReplaceOnce(t *testing.T) {
	t.Parallel()
	atEachStep(t, func(t *testing.T, s *Store) (interfere, check func()) {
		other := &Store{session: &session{cfg: s.cfg, log: s.log, conn: s.conn, js: s.js}, meta: s.meta}
		var stored *jetstream.PubAck
		interfere = func() {
			_, _ = (&streamMigrator{Store: other}).migrate(t.Context(), true)
			stored, _ = other.js.Publish(t.Context(), s.subject(lane), []byte("x"), jetstream.WithRetryAttempts(0))
		}
		return interfere, func() {
			if next := openAt(t, s.cfg); stored != nil {
				if _, err := next.Get(t.Context(), stored.Sequence); err != nil {
					t.Errorf("item %d was accepted, and is lost: %v", stored.Sequence, err)
				}
			}
		}
	})
}

//test:slow
func TestOldQueueThatMayNotBeDeletedIsUsed(t *testing.T) {
	t.Parallel()
	server := startNATS(t, `authorization { users = [{user: weir, password: p, permissions: {publish: {deny: ["$JS.API.STREAM.DELETE.>"]}}}] }`)
	log := &programtest.Log{}
	cfg := Config{Name: "weir", URL: strings.Replace(server.URL, "//", "//weir:p@", 1), Log: slog.New(slog.NewTextHandler(log, nil))}
	createOldQueue(t, cfg)
	s := open(t, cfg)
	ack(t, fetch(t, s, lane, 1)...)
	programtest.Eventually(t, "the log reports the failure", func() bool { return strings.Contains(log.String(), "was not replaced") })
	programtest.WaitFor(t, "an item is accepted", func() error {
		_, _, err := s.Put(t.Context(), lane, []byte("x"), "")
		return err
	})
}
