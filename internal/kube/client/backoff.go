package client

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

// Backoff waits between attempts: 200 ms, doubling up to 5 s, plus up to half of
// that at random. The maximum is low because requests may be waiting.
type Backoff struct{ last time.Duration }

// Wait returns false if ctx is done first.
func (b *Backoff) Wait(ctx context.Context) (elapsed bool) { return wait.Sleep(ctx, b.Next()) == nil }

// Next returns the length of the next pause.
func (b *Backoff) Next() time.Duration {
	b.last = min(max(2*b.last, 200*time.Millisecond), 5*time.Second)
	return b.last + rand.N(b.last/2+1)
}
