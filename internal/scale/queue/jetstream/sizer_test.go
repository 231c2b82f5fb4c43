package jetstream

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/natstest"
)

func accountWith(limits string) string {
	return "accounts { A { jetstream { " + limits + " }, users: [{user: a, password: a}] } }"
}

func inAccount(server *natstest.Server) Config {
	return Config{URL: server.URL, User: "a", Password: "a"}
}

// startAccountCluster starts three servers with an account, and returns one of them.
func startAccountCluster(t *testing.T, limits string) *natstest.Server {
	start := smallCluster(t, accountWith(limits))
	start(1)
	start(2)
	return start(0)
}

func queueSize(t *testing.T, s *Store) int64 {
	t.Helper()
	return queueInfo(t, s).Config.MaxBytes
}

//test:slow
func TestQuotaCostsNoCopies(t *testing.T) {
	t.Parallel()
	t.Run("a new store", func(t *testing.T) {
		t.Parallel()
		s := openAt(t, inAccount(startAccountCluster(t, "max_file: 1GB")))
		waitReplicas(t, s, 3)
		if u, err := s.ItemUsage(t.Context()); err != nil || u.MaxBytes != queueSize(t, s) {
			t.Errorf("the lanes divide %d bytes (%v), but the queue has %d", u.MaxBytes, err, queueSize(t, s))
		}
	})
	t.Run("a store with the full sizes and a call", func(t *testing.T) {
		t.Parallel()
		cfg := inAccount(startAccountCluster(t, "max_file: 10GB"))
		fixed := cfg
		fixed.MaxBytes = defaultMaxExternalQueueBytes
		fixed.RecordBytes = minDefaultRecordBytes
		fixed.LetterBytes = defaultMaxDeadLetterBytes
		old := openAt(t, fixed)
		seq := put(t, old, lane, "early")

		s := openAt(t, cfg)
		if !s.isNATS211() { // which has let the streams reserve more than the limit, and now refuses to change them
			waitReplicas(t, s, 3)
		}
		waitFor(t, "the call is still there", func() bool {
			item, err := s.Get(t.Context(), seq)
			return err == nil && string(item.Data) == "early"
		})
		if u, err := old.ItemUsage(t.Context()); err != nil || u.MaxBytes != s.cfg.MaxBytes {
			t.Errorf("the other instance divides %d bytes (%v), want %d", u.MaxBytes, err, s.cfg.MaxBytes)
		}
	})
}

func TestSizesFollowTheAccount(t *testing.T) {
	t.Parallel()
	server := startNATS(t, accountWith("max_file: 1GB"))
	first, log := openLogged(t, inAccount(server))
	small := queueSize(t, first)
	if !strings.Contains(log.String(), "NATS account") || !strings.Contains(log.String(), "account_limit=1073741824") {
		t.Errorf("the log does not name the account and its limit: %s", log)
	}
	if got := queueSize(t, open(t, inAccount(server))); got != small {
		t.Errorf("a second start has changed the size from %d to %d", small, got)
	}

	server.Reconfigure("1GB", "7GB")
	server.WaitLog("Reloaded server configuration")
	s, log := openLogged(t, inAccount(server))
	if got := queueSize(t, s); got != defaultMaxExternalQueueBytes || s.cfg.MaxBytes != got || strings.Contains(log.String(), "account") {
		t.Errorf("with space, the queue has %d bytes and uses %d; log: %s", got, s.cfg.MaxBytes, log)
	}
}

func TestStreamsOfOthersKeepTheirSpace(t *testing.T) {
	t.Parallel()
	cfg := inAccount(startNATS(t, accountWith("max_file: 7GB")))
	neighbor := cfg
	neighbor.Name = "neighbor"
	open(t, neighbor)
	if got := queueSize(t, open(t, cfg)); got > gib {
		t.Errorf("the queue has %d bytes, but only 1 GiB was free", got)
	}
	if got := queueSize(t, open(t, neighbor)); got != defaultMaxExternalQueueBytes {
		t.Errorf("the neighbor's queue has %d bytes", got)
	}
}

func TestStoreOpensAtOnceForUserWhoMayNotListStreams(t *testing.T) {
	t.Parallel()
	cfg := inAccount(startNATS(t, `accounts { A { jetstream { max_file: 13GB },
		users: [{user: a, password: a, permissions: {publish: {deny: "$JS.API.STREAM.LIST"}}}] } }`))
	neighbor := cfg
	neighbor.Name = "neighbor"
	open(t, neighbor)

	began := time.Now()
	s, log := openLogged(t, cfg)
	if took := time.Since(began); took >= serverRequestTimeout {
		t.Errorf("the store has opened after %v", took)
	}
	if got := queueSize(t, s); got != defaultMaxExternalQueueBytes || !strings.Contains(log.String(), "the room in the NATS account is unknown") {
		t.Errorf("the queue has %d bytes; log: %s", got, log)
	}
}

// A stream without a size reserves nothing, but its data counts. A full account rejects the writes of all its users.
func TestDataOfOthersIsNotFree(t *testing.T) {
	t.Parallel()
	cfg := inAccount(startNATS(t, accountWith("max_file: 200MB")))
	s := open(t, cfg)
	alone := queueSize(t, s)
	if _, err := s.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "other"}); err != nil {
		t.Fatal(err)
	}
	for range 80 {
		if _, err := s.js.Publish(t.Context(), "other", make([]byte, mib/2)); err != nil {
			t.Fatal(err)
		}
	}
	if got := queueSize(t, open(t, cfg)); got >= alone {
		t.Errorf("the queue has %d bytes beside 40 MiB of data, and had %d alone", got, alone)
	}
}

// The records would have to shrink below their data to make room for the queue, and the server would delete the oldest.
func TestStreamNeverShrinksBelowItsData(t *testing.T) {
	t.Parallel()
	cfg := inAccount(startNATS(t, accountWith("max_file: 200MB")))
	s := open(t, cfg)
	for i := range 40 {
		if err := s.Save(t.Context(), storage.ID{Seq: uint64(i + 1)}, make([]byte, mib/2), 0); err != nil {
			t.Fatal(err)
		}
	}
	cfg.MaxBytes = 166 * mib
	cfg.LetterBytes = 16 * mib
	if _, err := Open(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "WEIR_ASYNC_MAX_STORE") {
		t.Errorf("got %v, want the name of the setting", err)
	}
	if info, err := s.outcomes.records.Info(t.Context()); err != nil || info.State.Msgs != 40 {
		t.Errorf("got %+v, %v; want 40 records", info, err)
	}
}

// The servers then refuse every change, also one to a smaller size.
func TestStoreOpensAfterItsQuotaWasLowered(t *testing.T) {
	t.Parallel()
	server := startNATS(t, accountWith("max_file: 5GB"))
	seq := put(t, open(t, inAccount(server)), lane, "x")
	server.Reconfigure("5GB", "500MB")
	server.WaitLog("Reloaded server configuration")
	if _, err := open(t, inAccount(server)).Get(t.Context(), seq); err != nil {
		t.Error(err)
	}
}
