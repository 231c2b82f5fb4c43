package jetstream

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
)

// retry repeats a request until there is a response. A server that is killed does not respond to the
// requests that it has received. do may run several times.
func retry[T any](ctx context.Context, s *session, do func(context.Context) (T, error)) (T, error) {
	return retryIn(ctx, s, nil, do)
}

// retryIn is retry for a request that many calls make at once. Each attempt waits for the window.
func retryIn[T any](ctx context.Context, s *session, w *window, do func(context.Context) (T, error)) (T, error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	for {
		response, err := attemptIn(ctx, s, w, 1, do)
		if err == nil {
			return response, nil
		}
		s.checkStreamsIfMissing(err)
		moved := errors.Is(err, nats.ErrConnectionClosed) && !s.conn.IsClosed() // by watchQuorum
		if !natserr.IsRetryable(err) && !moved || wait.Sleep(ctx, retryInterval) != nil {
			return response, err
		}
	}
}

// attemptWithTimeout gives up after attemptTimeout, unless the request or its response is still being transferred. Another
// attempt would have to wait for that, and then take as long.
func attemptWithTimeout[T any](ctx context.Context, s *session, do func(context.Context) (T, error)) (T, error) {
	return attemptIn(ctx, s, nil, 1, do)
}

// attemptIn is attemptWithTimeout for n requests of a window. It also keeps waiting while they are queued in the server.
func attemptIn[T any](parent context.Context, s *session, w *window, n int, do func(context.Context) (T, error)) (response T, err error) {
	if err := w.acquire(parent, n); err != nil {
		return response, err
	}
	sentAt := time.Now()
	defer func() { w.release(n, sentAt, err) }()
	if deadline, ok := parent.Deadline(); ok && w == s.windows.puts { // a client that hangs up must not free its place
		var cancel context.CancelFunc
		parent, cancel = context.WithDeadline(context.WithoutCancel(parent), deadline)
		defer cancel()
	}
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	timer := time.AfterFunc(attemptTimeout, func() {
		start := time.Now()
		s.flushConnection(ctx)
		// If the request was slow, the server has only just received it.
		_ = wait.Sleep(ctx, min(time.Since(start), attemptTimeout)+retryInterval)
		for ctx.Err() == nil && w.isStillQueued(sentAt) {
			_ = wait.Sleep(ctx, retryInterval)
		}
		cancel()
	})
	defer timer.Stop()
	response, err = do(ctx)
	if errors.Is(err, context.Canceled) && parent.Err() == nil {
		err = context.DeadlineExceeded
	}
	return response, err
}

// flushConnection returns when all that weir and the server have sent so far has arrived, or the connection is
// lost. It sends a ping, which cannot overtake anything.
func (s *session) flushConnection(ctx context.Context) {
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
