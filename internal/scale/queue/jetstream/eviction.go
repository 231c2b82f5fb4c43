package jetstream

import (
	"context"
	"log/slog"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
)

const (
	evictionCheckInterval = 5 * time.Second
	evictionLogInterval   = 10 * time.Minute
	// A busy weir has no room for the results of a whole day. While they last longEnough, that deserves no warning.
	longEnough = time.Hour
)

// evictionWatch logs that new records displace the oldest ones. The server does not report that, so it is inferred: the
// stream is full, and both of its ends have moved. The embedded server logs the lower limit that it sets on a full disk.
type evictionWatch struct {
	cfg    Config
	last   jetstream.StreamState
	logged time.Time
	// maxRecords is the stream's present limit, which the embedded server may have set below Config.MaxRecords.
	maxRecords int64
}

func (s *recordStream) watchEvictions(ctx context.Context, atStart *jetstream.StreamInfo) {
	w := evictionWatch{cfg: s.cfg, last: atStart.State}
	for wait.Sleep(ctx, evictionCheckInterval) == nil {
		if stream, err := s.js.Stream(ctx, atStart.Config.Name); err == nil { // others report an unavailable store
			w.maxRecords = stream.CachedInfo().Config.MaxMsgs
			w.observe(time.Now(), stream.CachedInfo().State)
		}
	}
}

func (w *evictionWatch) observe(now time.Time, state jetstream.StreamState) {
	moved := state.FirstSeq > max(w.last.FirstSeq, 1) && state.LastSeq > w.last.LastSeq
	w.last = state
	if !moved || now.Sub(w.logged) < evictionLogInterval {
		return
	}
	log := func(cause string, args ...any) { logEviction(w.cfg.Log, now.Sub(state.FirstTime), cause, args...) }
	switch {
	case isFull(state.Bytes, w.cfg.RecordBytes):
		log(causeTooMuchSpace, "max_bytes", w.cfg.RecordBytes)
	case isFull(state.Msgs, w.cfg.MaxRecords):
		log("there are too many; read them sooner, or use callbacks", "max_results", w.cfg.MaxRecords)
	case w.maxRecords > 0 && isFull(state.Msgs, w.maxRecords):
		log("weir's memory has no room for more; read them sooner, delete dead letters, or "+w.cfg.MemoryRemedy, "max_results", w.maxRecords)
	default:
		return
	}
	w.logged = now
}

const causeTooMuchSpace = "they take too much space; read them sooner, use callbacks, or raise WEIR_ASYNC_MAX_STORE"

func logEviction(log *slog.Logger, keptFor time.Duration, cause string, args ...any) {
	level := slog.LevelWarn
	if keptFor >= longEnough {
		level = slog.LevelInfo
	}
	log.With("kept_for", keptFor.Round(time.Second)).Log(context.Background(), level, "results are deleted before WEIR_ASYNC_RESULT_TIME, because "+cause, args...)
}

// isFull allows a margin of 1 %, because the server deletes whole records, and others expire between two checks.
func isFull(used uint64, limit int64) bool { return int64(used) >= limit-limit/100 }
