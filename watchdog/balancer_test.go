package watchdog

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

func TestStopWaitsOnlyForABalancerThatIsThere(t *testing.T) {
	const all, step = maxDefaultHealthcheckInterval, 900 * time.Millisecond
	probe := func(b *balancerWatch) { b.recordProbe(httptest.NewRequest("GET", contract.ReadyPath, nil)) }
	ownCheck := func(b *balancerWatch) { b.recordProbe(&http.Request{Header: http.Header{headerHealthCheck: {""}}}) }
	request := (*balancerWatch).recordRequest
	for name, c := range map[string]struct {
		event func(*balancerWatch)
		at    []time.Duration // since the stop signal
		busy  time.Duration   // until then, a request runs
		want  time.Duration
	}{
		"nobody":                  {want: time.Second},
		"an earlier request":      {event: request, at: []time.Duration{-time.Millisecond}, want: time.Second},
		"a later request":         {event: request, at: []time.Duration{700 * time.Millisecond}, want: 1700 * time.Millisecond},
		"requests that go on":     {event: request, at: []time.Duration{step, 2 * step, 3 * step, 4 * step, 5 * step}, want: all},
		"a short request":         {busy: 500 * time.Millisecond, want: time.Second},
		"a longer request":        {busy: 3 * time.Second, want: 3 * time.Second},
		"an event stream":         {busy: time.Hour, want: all},
		"a recent probe":          {event: probe, at: []time.Duration{-59 * time.Second}, want: all},
		"an old probe":            {event: probe, at: []time.Duration{-61 * time.Second}, want: time.Second},
		"a probe during the stop": {event: probe, at: []time.Duration{500 * time.Millisecond}, want: all},
		"-run-healthcheck":        {event: ownCheck, at: []time.Duration{-time.Second, 500 * time.Millisecond}, want: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			var b balancerWatch
			synctest.Test(t, func(t *testing.T) {
				const uptime = time.Hour
				for _, at := range c.at {
					time.AfterFunc(uptime+at, func() { c.event(&b) })
				}
				time.Sleep(uptime)
				began := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), all)
				defer cancel()
				absent := b.awaitAbsence(ctx, func() bool { return time.Since(began) < c.busy })
				if took := time.Since(began); took != c.want || absent != (took < all) {
					t.Errorf("the stop has waited %s, want %s", took, c.want)
				}
			})
		})
	}
}

func TestOnlyTheDefaultWaitOutsideAPodEndsEarly(t *testing.T) {
	for variable, want := range map[string]bool{
		"exec_timeout=1m": true, "healthcheck_interval=5s": false, "write_timeout=30s": false, "KUBERNETES_SERVICE_HOST=192.0.2.1": false,
	} {
		if cfg := mustConfig(t, ModeInproc, variable); cfg.waitsOnlyForBalancer() != want {
			t.Errorf("%s: got %v", variable, !want)
		}
	}
	changed := mustConfig(t, ModeInproc, "port=0")
	changed.HealthcheckInterval = time.Minute
	if unread := DefaultConfig(ModeInproc); unread.waitsOnlyForBalancer() || changed.waitsOnlyForBalancer() {
		t.Error("the wait of a Go program ends early")
	}
}
