package jetstream

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// SaveAll must report each failure, because the calls are removed afterwards.
//
//test:slow
func TestSaveAllFails(t *testing.T) {
	t.Parallel()
	records := []storage.EncodedRecord{{ID: newID(1), Data: []byte("a")}, {ID: newID(2), Data: make([]byte, 2000)}, {ID: newID(3), Data: []byte("c")}}
	for name, c := range map[string]struct {
		prepare func(t *testing.T, s *Store) error
		want    error
	}{
		"one record is rejected": {func(t *testing.T, s *Store) error {
			config := s.outcomes.records.CachedInfo().Config
			config.MaxMsgSize = 1000
			_, err := s.js.UpdateStream(t.Context(), config)
			return err
		}, storage.ErrTooLarge},
		"the stream is missing": {func(t *testing.T, s *Store) error {
			return s.js.DeleteStream(t.Context(), s.outcomes.records.CachedInfo().Config.Name)
		}, storage.ErrUnavailable},
		"one record is confirmed three times, and the others never": {func(t *testing.T, s *Store) error {
			_, err := s.conn.Subscribe(s.cfg.Name+".r.>", func(msg *nats.Msg) {
				for i := 0; i < 3 && string(msg.Data) == "a"; i++ {
					_ = msg.Respond([]byte(`{"stream":"other","seq":1}`))
				}
			})
			return errors.Join(err, s.js.DeleteStream(t.Context(), s.outcomes.records.CachedInfo().Config.Name))
		}, storage.ErrUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := openEmbedded(t)
			if err := c.prepare(t, s); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), attemptTimeout+time.Minute)
			defer cancel()
			if err := s.SaveAll(ctx, records, 0); !errors.Is(err, c.want) || ctx.Err() != nil {
				t.Errorf("got %v, want %v before the context ends", err, c.want)
			}
		})
	}
}
