package jetstream

import (
	"errors"
	"os/exec"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/embedded"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func encodedRecord(function string, state storage.State, size int) []byte {
	r := storage.Record{Function: function, State: state, Result: &storage.Result{Body: make([]byte, size), Size: int64(size)}}
	return r.Encode()
}

func saveRecord(t *testing.T, s *Store, record []byte) storage.ID {
	t.Helper()
	id := newID(1)
	if err := s.Save(t.Context(), id, record, time.Hour); err != nil {
		t.Fatal(err)
	}
	return id
}

func recordState(t *testing.T, s *Store) jetstream.StreamState {
	t.Helper()
	stream, err := s.js.Stream(t.Context(), s.cfg.recordsName())
	if err != nil {
		t.Fatal(err)
	}
	return stream.CachedInfo().State
}

// checkBatchDisplacesOnlyItself saves twice the limit through the stores in turn, no faster than they trim.
func checkBatchDisplacesOnlyItself(t *testing.T, limit int64, stores ...*Store) {
	s, large := stores[0], encodedRecord("render", storage.StateSucceeded, 700_000)
	kept := map[string]storage.ID{
		"a small result":    saveRecord(t, s, encodedRecord("invoice", storage.StateSucceeded, 10)),
		"a large result":    saveRecord(t, s, encodedRecord("report", storage.StateSucceeded, 700_000)),
		"a call that waits": saveRecord(t, s, encodedRecord("render", storage.StateRetrying, 2000)),
	}
	first := saveRecord(t, s, large)
	for i := range 2 * int(limit) / len(large) {
		kept["the newest result"] = saveRecord(t, stores[i%len(stores)], large)
		waitFor(t, "there is headroom", func() bool { return int64(recordState(t, s).Bytes) < limit-int64(len(large)) })
	}
	for name, id := range kept {
		if _, err := s.Load(t.Context(), id); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := s.Load(t.Context(), first); !errors.Is(err, storage.ErrNotFound) {
		t.Errorf("the oldest result of the batch: got %v", err)
	}
	if used := int64(recordState(t, s).Bytes); used < limit*2/3 {
		t.Errorf("only %d of %d bytes are left", used, limit)
	}
}

//test:slow
func TestLargestFunctionLosesItsResultsFirst(t *testing.T) {
	t.Parallel()
	const limit = 32 << 20
	t.Run("embedded", func(t *testing.T) {
		checkBatchDisplacesOnlyItself(t, limit, open(t, Config{Dir: t.TempDir(), RecordBytes: limit}))
	})
	t.Run("two instances", func(t *testing.T) {
		cfg := Config{URL: startNATS(t, "").URL, MaxBytes: 1 << 26, RecordBytes: limit, LetterBytes: 1 << 26}
		checkBatchDisplacesOnlyItself(t, limit, openAt(t, cfg), openAt(t, cfg))
	})
	t.Run("small disk", func(t *testing.T) {
		dir := mountSmallDisk(t)
		if out, err := exec.Command("mount", "-o", "remount,size=200m", dir).CombinedOutput(); err != nil {
			t.Fatalf("%s", out)
		}
		checkBatchDisplacesOnlyItself(t, 62<<20, open(t, Config{Dir: dir}))
	})
}

// checkFloodDisplacesOnlyItself saves twice the limit in small results through the stores in turn, no faster than they trim.
func checkFloodDisplacesOnlyItself(t *testing.T, limit int, stores ...*Store) {
	s, small := stores[0], encodedRecord("clicks", storage.StateSucceeded, 10)
	kept := map[string]storage.ID{
		"a small result":               saveRecord(t, s, encodedRecord("invoice", storage.StateSucceeded, 10)),
		"a result with the most bytes": saveRecord(t, s, encodedRecord("report", storage.StateSucceeded, 700_000)),
		"a call that waits":            saveRecord(t, s, encodedRecord("clicks", storage.StateRetrying, 10)),
	}
	first := saveRecord(t, s, small)
	const batch = trimStepRecords / 2
	for i := range 2 * limit / batch {
		through := stores[i%len(stores)]
		addMany(t, through, batch, func(id storage.ID) *nats.Msg {
			kept["the newest result"] = id
			return through.outcomes.recordMessage(id, small, time.Hour)
		})
		waitFor(t, "there is headroom", func() bool { return int(recordState(t, s).Msgs) <= limit-batch })
	}
	for name, id := range kept {
		if _, err := s.Load(t.Context(), id); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := s.Load(t.Context(), first); !errors.Is(err, storage.ErrNotFound) {
		t.Errorf("the oldest result of the flood: got %v", err)
	}
	if left := int(recordState(t, s).Msgs); left < limit*9/10 {
		t.Errorf("only %d of %d results are left", left, limit)
	}
}

//test:slow
func TestFunctionWithTheMostResultsLosesThemFirst(t *testing.T) {
	t.Parallel()
	const limit = 3000
	t.Run("by number", func(t *testing.T) {
		checkFloodDisplacesOnlyItself(t, limit, open(t, Config{Dir: t.TempDir(), MaxRecords: limit}))
	})
	t.Run("by memory", func(t *testing.T) {
		const memory = 5 << 20
		s := open(t, Config{Dir: t.TempDir(), MemoryLimit: func() int64 { return memory }})
		checkFloodDisplacesOnlyItself(t, int(embedded.IndexShare(memory)/embedded.RecordCost), s)
	})
	t.Run("two instances", func(t *testing.T) {
		cfg := Config{URL: startNATS(t, "").URL, MaxBytes: 1 << 26, RecordBytes: 1 << 26, LetterBytes: 1 << 26, MaxRecords: 2 * limit}
		checkFloodDisplacesOnlyItself(t, 2*limit, openAt(t, cfg), openAt(t, cfg))
	})
}

func TestOverfullStoreIsNotTrimmed(t *testing.T) {
	t.Parallel()
	const stored = 1400
	var limit atomic.Int64
	cfg := withLimit(t.TempDir(), &limit)
	s, small := open(t, cfg), encodedRecord("clicks", storage.StateSucceeded, 10)
	addMany(t, s, stored, func(id storage.ID) *nats.Msg { return s.outcomes.recordMessage(id, small, time.Hour) })
	s.Close()
	limit.Store(smallLimit)
	s = open(t, cfg)
	saveRecord(t, s, small)
	if err := newResultTrimmer(s.outcomes).trim(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	if got := countRecords(t, s); got != stored {
		t.Errorf("got %d of %d results", got, stored)
	}
}

func TestLimitOfResultsFollowsTheStore(t *testing.T) {
	for store, want := range map[int64]int64{64 << 20: 1 << 30, 10 << 30: 2560 << 20} {
		cfg := Config{Dir: "data", MaxBytes: store}
		if err := cfg.applyDefaults(); err != nil || cfg.RecordBytes != want {
			t.Errorf("a store of %d bytes: got %d, %v, want %d", store, cfg.RecordBytes, err, want)
		}
	}
}

func TestResultIndexForgetsWhatTheServerHasDeleted(t *testing.T) {
	index, now := resultIndex{}, time.Now()
	for i, function := range []string{"a", "a", "a", "b"} {
		index.add(&jetstream.RawStreamMsg{
			Sequence: uint64(i + 1), Time: now.Add(time.Duration(i) * time.Minute),
			Header: nats.Header{jetstream.MsgTTLHeader: {"3600s"}}, Data: encodedRecord(function, storage.StateDead, 2000),
		})
	}
	for _, step := range []struct {
		after          time.Duration
		firstSeq, want uint64
	}{{0, 1, 1}, {0, 2, 2}, {62*time.Minute + 30*time.Second, 2, 4}, {2 * time.Hour, 2, 0}} {
		index.prune(now.Add(step.after), step.firstSeq)
		var oldest uint64
		if _, results := index.largest(inBytes); len(results) > 0 {
			oldest = results[0].seq
		}
		if oldest != step.want {
			t.Errorf("%+v: got result %d", step, oldest)
		}
	}
}

//test:slow
func TestBlocksThatOldResultsKeepCountAsMemory(t *testing.T) {
	t.Parallel()
	const memory, bytes, blocks = 5 << 20, 16 << 20, 10
	s := open(t, Config{Dir: t.TempDir(), RecordBytes: bytes, MemoryLimit: func() int64 { return memory }})
	large := encodedRecord("render", storage.StateSucceeded, 700_000)
	for range blocks {
		saveRecord(t, s, encodedRecord("invoice", storage.StateSucceeded, 10))
		for range natsfile.SmallBlockSize / len(large) {
			saveRecord(t, s, large)
			waitFor(t, "there is headroom", func() bool { return int(recordState(t, s).Bytes) < bytes-len(large) })
		}
	}
	waitFor(t, "fewer records fit", func() bool {
		stream, err := s.js.Stream(t.Context(), s.cfg.recordsName())
		return err == nil && stream.CachedInfo().Config.MaxMsgs < embedded.IndexShare(memory)/embedded.RecordCost-100
	})
}
