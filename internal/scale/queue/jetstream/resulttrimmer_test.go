package jetstream

import (
	"errors"
	"os/exec"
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

func recordBytes(t *testing.T, s *Store) int64 {
	t.Helper()
	stream, err := s.js.Stream(t.Context(), s.cfg.recordsName())
	if err != nil {
		t.Fatal(err)
	}
	return int64(stream.CachedInfo().State.Bytes)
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
		waitFor(t, "there is headroom", func() bool { return recordBytes(t, s) < limit-int64(len(large)) })
	}
	for name, id := range kept {
		if _, err := s.Load(t.Context(), id); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := s.Load(t.Context(), first); !errors.Is(err, storage.ErrNotFound) {
		t.Errorf("the oldest result of the batch: got %v", err)
	}
	if used := recordBytes(t, s); used < limit*2/3 {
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
		if _, oldest, _ := index.largest(); oldest.seq != step.want {
			t.Errorf("%+v: got result %d", step, oldest.seq)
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
			waitFor(t, "there is headroom", func() bool { return int(recordBytes(t, s)) < bytes-len(large) })
		}
	}
	waitFor(t, "fewer records fit", func() bool {
		stream, err := s.js.Stream(t.Context(), s.cfg.recordsName())
		return err == nil && stream.CachedInfo().Config.MaxMsgs < embedded.IndexShare(memory)/embedded.RecordCost-100
	})
}
