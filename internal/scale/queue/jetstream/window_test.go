package jetstream

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
)

// serialDisk performs writes in order, also those that their callers have given up on.
type serialDisk struct {
	perWrite, roundTrip time.Duration

	mu     sync.Mutex
	freeAt time.Time
	writes int
}

func (d *serialDisk) write(ctx context.Context) (any, error) {
	d.mu.Lock()
	queued := max(0, time.Until(d.freeAt)) + d.perWrite
	d.freeAt, d.writes = time.Now().Add(queued), d.writes+1
	d.mu.Unlock()
	select {
	case <-time.After(queued + d.roundTrip):
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// storeOutcomes writes n outcomes at once, and repeats each until it is stored.
func storeOutcomes(t *testing.T, s *Store, d *serialDisk, n int, limit time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*limit)
	defer cancel()
	began := time.Now()
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			for err := errStoreBusy; err != nil && ctx.Err() == nil; {
				_, err = retryIn(ctx, s.session, s.windows.recordWrites, d.write)
			}
		})
	}
	all.Wait()
	if took := time.Since(began); took > limit {
		t.Errorf("%d outcomes took %v, want at most %v", n, took, limit)
	}
}

//test:slow
func TestSlowStoreGetsNoExtraWork(t *testing.T) {
	const n = 2000
	for _, row := range []struct {
		perWrite, roundTrip, limit time.Duration
		mostWrites                 int
	}{
		{10 * time.Microsecond, 10 * time.Millisecond, 70 * time.Millisecond, n},
		{10 * time.Millisecond, 0, 21 * time.Second, n},
		{200 * time.Millisecond, 0, 440 * time.Second, n + initialWindow},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := &serialDisk{perWrite: row.perWrite, roundTrip: row.roundTrip}
			storeOutcomes(t, &Store{session: &session{conn: &nats.Conn{}, windows: newWindows()}}, d, n, row.limit)
			if d.writes > row.mostWrites {
				t.Errorf("%+v: got %d writes", row, d.writes)
			}
		})
	}
}

//test:slow
func TestOutcomesPassAFloodOfImpatientSubmissions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, d := &Store{session: &session{conn: &nats.Conn{}, windows: newWindows()}}, &serialDisk{perWrite: 10 * time.Millisecond}
		flood, stop := context.WithCancel(t.Context())
		var clients sync.WaitGroup
		for range 300 {
			clients.Go(func() {
				for flood.Err() == nil {
					ctx, hangUp := context.WithCancel(flood)
					time.AfterFunc(time.Second/2, hangUp)
					_, _ = retryIn(ctx, s.session, s.windows.puts, d.write)
				}
			})
		}
		time.Sleep(10 * time.Second)
		storeOutcomes(t, s, d, 3000, 45*time.Second) // two thirds of the disk
		stop()
		clients.Wait()
	})
}

func TestSubmissionsOutlastAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, back := &Store{session: &session{conn: &nats.Conn{}, windows: newWindows()}}, time.Now().Add(8500*time.Millisecond)
		d := &serialDisk{perWrite: 100 * time.Microsecond, freeAt: back}
		var clients sync.WaitGroup
		for range 600 {
			clients.Go(func() {
				// The ping of an attempt waits for a paused server too, so nothing is repeated.
				ctx, cancel := withTimeout(t.Context())
				defer cancel()
				if _, err := attemptIn(ctx, s.session, s.windows.puts, 1, func(context.Context) (any, error) { return d.write(ctx) }); err != nil {
					t.Error(err)
				}
			})
		}
		clients.Wait()
	})
}
