package jetstream

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/base/wait"
)

// retry repeats a request until there is a response. A server that is killed does not respond to the
// requests that it has received. do may run several times.
func retry[T any](ctx context.Context, s *Store, do func(context.Context) (T, error)) (T, error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	for {
		response, err := attemptWithTimeout(ctx, s, do)
		if err == nil {
			return response, nil
		}
		s.checkStreamsIfMissing(err)
		moved := errors.Is(err, nats.ErrConnectionClosed) && !s.conn.IsClosed() // by watchQuorum
		if !isRetryable(err) && !moved || wait.Sleep(ctx, retryInterval) != nil {
			return response, err
		}
	}
}

// attemptWithTimeout gives up after attemptTimeout, unless the request or its response is still being transferred. Another
// attempt would have to wait for that, and then take as long.
func attemptWithTimeout[T any](parent context.Context, s *Store, do func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	timer := time.AfterFunc(attemptTimeout, func() {
		start := time.Now()
		s.flushConnection(ctx)
		// If the request was slow, the server has only just received it.
		_ = wait.Sleep(ctx, min(time.Since(start), attemptTimeout)+retryInterval)
		cancel()
	})
	defer timer.Stop()
	response, err := do(ctx)
	if errors.Is(err, context.Canceled) && parent.Err() == nil {
		err = context.DeadlineExceeded
	}
	return response, err
}

// flushConnection returns when all that weir and the server have sent so far has arrived, or the connection is
// lost. It sends a ping, which cannot overtake anything.
func (s *Store) flushConnection(ctx context.Context) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	if s.conn.IsConnected() {
		_ = s.conn.FlushWithContext(ctx)
	}
}

// withTimeout returns a context with serverRequestTimeout.
func withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, serverRequestTimeout)
}
