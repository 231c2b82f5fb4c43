package measure

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func TestRestartIsNoLoad(t *testing.T) {
	f, fn := fleet.New(fleet.Config{}), &function.Function{Pods: []function.Pod{{UID: "a"}}}
	f.Put(fn)
	c := new(Meter).begin(Snapshot{last: &History{pods: map[string]PodCounters{"a": {Counters: scrape.Counters{At: time.Unix(0, 0)}}}}})
	for i, step := range []struct {
		scrape.Counters
		want float64
	}{
		{scrape.Counters{Requests: 20, InFlightSeconds: 1}, 1},
		{scrape.Counters{Requests: 20, InFlightSeconds: 11, InFlight: 20, RestartSeconds: 1}, 1},
		{scrape.Counters{Requests: 20, InFlightSeconds: 41, InFlight: 40, RestartSeconds: 1}, 1}, // the server loads behind its port
		{scrape.Counters{Requests: 80, InFlightSeconds: 61, RestartSeconds: 1}, 1},
		{scrape.Counters{Requests: 100, InFlightSeconds: 91, RestartSeconds: 1}, 30}, // real load
	} {
		step.At = time.Unix(int64(i+1), 0)
		r := podReading{pod: f.Get(fn.Ref).Pods()[0], counters: PodCounters{Counters: step.Counters}}
		if got := c.ratesSinceLastReading(&r).running; got != step.want {
			t.Errorf("reading %d: %v requests run, want %v", i, got, step.want)
		}
		c.last.pods["a"] = r.counters
	}
}
