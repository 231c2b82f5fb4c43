package socket

import (
	"errors"
	"io"
	"os"
	"testing"
	"time"
)

// quietExchange starts a task of a new loop that waits with a deadline. It repeats that until the task was seen
// waiting before the alarm has rung, which a busy machine may prevent.
func quietExchange(t *testing.T, timeout time.Duration) (l *eventLoop, c *Conn, peer io.Writer, result chan error) {
	t.Helper()
	await(t, "a task waits without a timer", func() bool {
		l = testLoop(t, true)
		own, other := pair(t, l)
		done := make(chan error, 1)
		own.StartTask(func() {
			own.SetReadDeadline(time.Now().Add(timeout))
			_, _, err := own.AwaitDataInPooledBuffer()
			done <- err
		})
		c, peer, result = own, other, done
		postponed := false
		await(t, "the task waits", func() bool {
			c.stream.mu.Lock()
			defer c.stream.mu.Unlock()
			postponed = c.stream.in.postponed && c.stream.in.timer == nil
			return c.stream.in.parked != nil || len(done) > 0
		})
		return postponed
	})
	return l, c, peer, result
}

func TestQuietLoopSetsNoTimer(t *testing.T) {
	await(t, "an exchange ends without a timer", func() bool {
		l, c, peer, result := quietExchange(t, time.Hour)
		io.WriteString(peer, "x")
		if err := receive(t, result); err != nil {
			t.Fatal(err)
		}
		await(t, "the loop sleeps", func() bool {
			l.mu.Lock()
			defer l.mu.Unlock()
			return l.polling
		})
		c.stream.mu.Lock()
		defer c.stream.mu.Unlock()
		l.mu.Lock()
		defer l.mu.Unlock()
		return c.stream.in.timer == nil && !l.alarmed && !l.stallTimerSet.Load() && l.runsBefore.Load() == 0
	})
}

func TestPostponedDeadlineEndsWait(t *testing.T) {
	_, _, _, result := quietExchange(t, 2*taskStallThreshold)
	if err := receive(t, result); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %v", err)
	}
}

// A deadline applies to all later waits, also if the first one has needed no timer.
func TestPostponedDeadlineEndsLaterWait(t *testing.T) {
	_, c, peer, result := quietExchange(t, 4*taskStallThreshold)
	io.WriteString(peer, "x")
	receive(t, result)
	go func() { _, err := io.Copy(io.Discard, c); result <- err }()
	if err := receive(t, result); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %v", err)
	}
}

// A quiet loop leaves a timer alone that expires before the deadline.
func TestDeadlineMovesAfterItsTimerWasSet(t *testing.T) {
	for name, deadlines := range map[string][2]time.Duration{"earlier": {time.Hour, 2 * taskStallThreshold}, "later": {8 * taskStallThreshold, 10 * taskStallThreshold}} {
		t.Run(name, func(t *testing.T) {
			c, peer := pair(t, testLoop(t, true))
			result := make(chan error, 1)
			var deadline time.Time
			c.StartTask(func() {
				var err error
				for _, d := range deadlines {
					deadline = time.Now().Add(d)
					c.SetReadDeadline(deadline)
					_, _, err = c.AwaitDataInPooledBuffer()
				}
				for err == nil { // a busy machine has delayed the byte
					_, _, err = c.AwaitDataInPooledBuffer()
				}
				result <- err
			})
			await(t, "the timer is set", func() bool {
				c.stream.mu.Lock()
				defer c.stream.mu.Unlock()
				return c.stream.in.timer != nil || len(result) > 0
			})
			io.WriteString(peer, "x")
			if err := receive(t, result); !errors.Is(err, os.ErrDeadlineExceeded) || time.Now().Before(deadline) {
				t.Errorf("got %v, %s before the deadline", err, time.Until(deadline))
			}
		})
	}
}
