package jetstream

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/test/support/programtest"
)

//test:slow
func TestEarlyDeletionOfResultsIsLogged(t *testing.T) {
	t.Parallel()
	for want, cfg := range map[string]Config{"too many": {MaxRecords: 3}, "too much space": {RecordBytes: 200_000}} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			cfg.Dir = t.TempDir()
			s, log := openLogged(t, cfg)
			for i := range uint64(200) {
				if err := s.Save(t.Context(), newID(i+1), make([]byte, 1000), time.Hour); err != nil {
					t.Fatal(err)
				}
			}
			programtest.Eventually(t, "the warning", func() bool { return strings.Contains(log.String(), want) })
		})
	}
}

func TestEvictionIsLoggedOnlyWhileItHappensAndRarely(t *testing.T) {
	var log strings.Builder
	w := evictionWatch{cfg: Config{MaxRecords: 1000, RecordBytes: 1 << 30, Log: slog.New(slog.NewTextHandler(&log, nil))}}
	now := time.Now()
	for _, step := range []struct {
		name        string
		after       time.Duration
		first, last uint64
		want        bool
	}{
		{"all records fit", 0, 1, 1000, false},
		{"records expire in a full stream", time.Hour, 3, 1000, false},
		{"records expire while others arrive", time.Hour, 900, 1500, false},
		{"records are displaced", time.Second, 1001, 2000, true},
		{"soon afterwards", evictionLogInterval - time.Second, 2001, 3000, false},
		{"after the interval", time.Second, 3001, 4000, true},
		{"full and idle", time.Hour, 3001, 4000, false},
	} {
		log.Reset()
		now = now.Add(step.after)
		w.observe(now, jetstream.StreamState{FirstSeq: step.first, LastSeq: step.last, Msgs: step.last - step.first + 1})
		if (log.Len() > 0) != step.want {
			t.Errorf("%s: got the log %q, want a warning: %v", step.name, &log, step.want)
		}
	}
}
