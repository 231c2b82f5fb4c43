package programtest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"
)

// WaitTimeout is how long tests wait for a condition before they fail. It is long
// because the machine may be busy with other packages. The environment variable
// WAIT_TIMEOUT changes it, for example to see many tests fail quickly.
var WaitTimeout = func() time.Duration {
	if d, err := time.ParseDuration(os.Getenv("WAIT_TIMEOUT")); err == nil {
		return d
	}
	return 90 * time.Second
}()

// Poll calls check until it returns nil. After WaitTimeout, it returns the last error of
// check. The pause between calls grows from 1 ms to 50 ms.
func Poll(check func() error) error { return PollContext(context.Background(), check) }

// PollContext is Poll that also gives up when ctx ends.
func PollContext(ctx context.Context, check func() error) error {
	for start := time.Now(); ; {
		// Read first: if the process is descheduled, check still gets a turn after the deadline.
		waited := time.Since(start)
		err := check()
		if err == nil {
			return nil
		}
		if waited > WaitTimeout {
			return fmt.Errorf("timed out after %v: %w", WaitTimeout, err)
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
		time.Sleep(min(time.Millisecond+waited/20, 50*time.Millisecond))
	}
}

// WaitFor is Poll that fails the test. what names the condition, and the error of check
// says what it has found instead.
func WaitFor(t testing.TB, what string, check func() error) {
	t.Helper()
	if err := Poll(check); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

// Eventually is WaitFor for a condition that has nothing to report.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	WaitFor(t, what, func() error {
		t.Helper()
		if !ok() {
			return errNotMet
		}
		return nil
	})
}

var errNotMet = errors.New("the condition is not met")

// WithGrowingTimeout tests a timeout of the product that must not expire before some event.
// On a busy machine a short one can, so it repeats test with twice the timeout, from 50 ms,
// until test returns true. It fails the test when the timeout would exceed WaitTimeout.
func WithGrowingTimeout(t testing.TB, test func(timeout time.Duration) (longEnough bool)) {
	t.Helper()
	for timeout := 50 * time.Millisecond; !test(timeout); timeout *= 2 {
		if 2*timeout > WaitTimeout {
			t.Fatalf("the test failed with every timeout up to %v", timeout)
		}
	}
}

// Under nohup SIGHUP is ignored, and SIGINT in a background job of a shell script.
// Programs that tests start would inherit that, and a shell could not even trap these
// signals. Handled signals are not inherited.
func init() {
	for _, sig := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(sig) {
			signal.Notify(make(chan os.Signal, 1), sig)
		}
	}
}

// client opens a connection for each request, because the programs count
// connections and tests check the count.
var client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}

// isOK reports whether a GET request returns status 200.
func isOK(url string) bool {
	response, err := client.Get(url)
	if err != nil {
		return false
	}
	_ = response.Body.Close()
	return response.StatusCode == http.StatusOK
}
