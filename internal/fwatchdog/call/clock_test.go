package call

import (
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

func TestPauseCountsOnlyForTheClientsTimeout(t *testing.T) {
	for _, c := range []struct {
		timeouts     Timeouts
		client, want time.Duration // X-Timeout; from the start to the deadline, after a pause of a minute
	}{
		{Timeouts{Silence: TimeLimit{"exec_timeout", 30 * time.Second, true}}, 0, 0},
		{Timeouts{Exec: 10 * time.Second}, 0, 70 * time.Second},
		{Timeouts{Exec: 10 * time.Second}, 65 * time.Second, 65 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			call := &Call{ResponseWriter: httptest.NewRecorder(), Request: httptest.NewRequest("GET", "/", nil), chain: &Chain{Mode: ModeFork, Timeouts: c.timeouts}}
			call.Ticket.Arrival, call.Ticket.Start, call.Ticket.Timeout = start, start, c.client
			k := new(timeoutClock) // a clock of the pool may have a timer from outside the bubble
			k.start(call)
			k.checkIdleTimeout()
			k.pause()
			time.Sleep(time.Minute)
			exec, _, _ := k.resume()
			k.checkIdleTimeout()
			if !exec.Equal(wait.Deadline(start, c.want)) || k.timeoutCause(nil) != nil {
				t.Errorf("%v: the deadline is after %s, and the error is %v", c, exec.Sub(start), k.timeoutCause(nil))
			}
		})
	}
}
