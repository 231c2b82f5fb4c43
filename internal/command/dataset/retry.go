package dataset

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/command/client"
)

const (
	// unreachableTimeout is how long a request is repeated while weir does not answer. It is below the default of WEIR_ASYNC_WINDOW, so
	// that weir still knows the Idempotency-Key of a record that it has accepted without an answer.
	unreachableTimeout = 5 * time.Minute
	// The wait before a request is repeated doubles from minRetryDelay to maxRetryDelay.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 2 * time.Second
	// waitLogInterval is how often the user is told why the run waits.
	waitLogInterval = time.Minute
)

// retryingClient repeats requests to weir. It is safe for concurrent use.
type retryingClient struct {
	connect func() *client.Client
	notef   func(format string, args ...any)

	mu      sync.Mutex
	weir    *client.Client
	notedAt time.Time
}

// retry calls do until it succeeds or its error will last. It waits for a full store without a limit.
func (l *retryingClient) retry(ctx context.Context, do func(*client.Client) error) error {
	answered := time.Now()
	for pause := minRetryDelay; ; pause = min(2*pause, maxRetryDelay) {
		l.mu.Lock()
		weir := l.weir
		l.mu.Unlock()
		err := do(weir)
		switch {
		case err == nil || isPermanent(err):
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case client.HasCode(err, contract.ErrorQueueFull):
			answered = time.Now()
		case time.Since(answered) > unreachableTimeout:
			return fmt.Errorf("giving up after %s: %w", unreachableTimeout, err)
		}
		l.recordFailure(err, pause > minRetryDelay)
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

func (l *retryingClient) recordFailure(err error, again bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.weir = l.connect()
	if again && time.Since(l.notedAt) >= waitLogInterval {
		l.notedAt = time.Now()
		l.notef("waiting, and trying again: %v", err)
	}
}

// isPermanent reports whether weir would reject a request again. A password is rejected until the client has the new one.
func isPermanent(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	if !ok {
		return errors.Is(err, client.ErrNoResults)
	}
	switch e.Status {
	case http.StatusUnauthorized, http.StatusRequestTimeout, http.StatusTooManyRequests:
		return e.Code == contract.ErrorNoKey
	}
	return e.Status < http.StatusInternalServerError || e.Code == contract.ErrorNoQueue
}
