package watchdog

import (
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

func TestPauseCountsOnlyForTheClientsTimeout(t *testing.T) {
	for _, c := range []struct {
		env, header string
		want        time.Duration // from the start to the deadline, after a pause of a minute
	}{
		{"exec_timeout=", "", 0},
		{"exec_timeout=10s", "", 70 * time.Second},
		{"exec_timeout=10s", "65s", 65 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			cfg, err := FromEnv([]string{"fprocess=cat", c.env}, ModeStreaming)
			if err != nil {
				t.Fatal(err)
			}
			w, r, start := &Watchdog{cfg: cfg, timeouts: cfg.timeouts()}, httptest.NewRequest("GET", "/", nil), time.Now()
			// A clock of the pool may have a timer from outside the bubble.
			k := &clock{clockState: clockState{w: w, response: w.response(httptest.NewRecorder()), arrival: start, exec: wait.Deadline(start, w.timeouts.exec), watching: c.want == 0}}
			k.response.ticket.Timeout, _ = time.ParseDuration(c.header)
			k.response.Progress()
			k.checkSilence()
			k.freeze()
			time.Sleep(time.Minute)
			exec, _, _ := k.thaw(r)
			k.checkSilence()
			if !exec.Equal(wait.Deadline(start, c.want)) || k.explain(nil) != nil {
				t.Errorf("%v: the deadline is after %s, and the error is %v", c, exec.Sub(start), k.explain(nil))
			}
		})
	}
}
