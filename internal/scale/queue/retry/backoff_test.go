package retry

import (
	"math"
	"math/rand/v2"
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

func constant(r float64) func() float64 { return func() float64 { return r } }

func TestBackOff(t *testing.T) {
	const s = time.Second
	long := function.RetryPolicy{MinWait: 10 * s, MaxWait: 120 * s, Jitter: function.NoJitter}
	with := func(j function.Jitter) function.RetryPolicy { r := long; r.Jitter = j; return r }
	short := function.RetryPolicy{MinWait: 2 * s, MaxWait: 8 * s, Jitter: function.NoJitter}
	for _, row := range []struct {
		rules  function.RetryPolicy
		n      int
		random float64
		want   time.Duration
	}{
		{long, 1, 0.5, 10 * s},
		{long, 2, 0.5, 20 * s},
		{long, 3, 0.5, 40 * s},
		{long, 4, 0.5, 80 * s},
		{long, 5, 0.5, 120 * s},
		{long, 6, 0.5, 120 * s},
		{long, 64, 0.5, 120 * s},
		{long, 65, 0.5, 120 * s},
		{long, math.MaxInt, 0.5, 120 * s},
		// Invalid numbers count as the first retry.
		{long, 0, 0.5, 10 * s},
		{long, math.MinInt, 0.5, 10 * s},

		{short, 1, 0.5, 2 * s},
		{short, 2, 0.5, 4 * s},
		{short, 3, 0.5, 8 * s},
		{short, 4, 0.5, 8 * s},

		{with(function.FullJitter), 2, 0, 0},
		{with(function.FullJitter), 2, 0.25, 5 * s},
		{with(function.FullJitter), 9, 0.5, 60 * s},
		{with(function.EqualJitter), 2, 0, 20 * s},
		{with(function.EqualJitter), 2, 0.5, 15 * s},
		{with(function.EqualJitter), 9, 0.5, 90 * s},
		{with(""), 2, 0.5, 20 * s},

		// Without MinWait there is no wait.
		{function.RetryPolicy{MaxWait: s}, 1, 0.5, 0},
		{function.RetryPolicy{MaxWait: s}, 100, 0.5, 0},
		// MaxWait is the maximum, and nothing overflows.
		{function.RetryPolicy{MinWait: 5 * s, MaxWait: 3 * s}, 1, 0.5, 3 * s},
		{function.RetryPolicy{MinWait: 1, MaxWait: math.MaxInt64}, 63, 0.5, 1 << 62},
		{function.RetryPolicy{MinWait: 1, MaxWait: math.MaxInt64}, 64, 0.5, math.MaxInt64},
		{function.RetryPolicy{MinWait: 3, MaxWait: math.MaxInt64}, 63, 0.5, math.MaxInt64},
		{function.RetryPolicy{MinWait: math.MaxInt64, MaxWait: math.MaxInt64}, 2, 0.5, math.MaxInt64},
		{function.RetryPolicy{MinWait: -s, MaxWait: -s}, 2, 0.5, 0},
		// Invalid random numbers.
		{with(function.FullJitter), 1, 2, 10 * s},
		{with(function.FullJitter), 1, -1, 0},
		{with(function.FullJitter), 1, math.NaN(), 0},
		{with(function.EqualJitter), 1, math.Inf(1), 5 * s},
	} {
		if got := BackOff(&row.rules, row.n, constant(row.random)); got != row.want {
			t.Errorf("%+v, retry %d, random %g: got %v, want %v", row.rules, row.n, row.random, got, row.want)
		}
	}
}

// For random settings, waits are within their limits and never get shorter, except by jitter.
func TestBackOffWithRandomSettings(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 5))
	for range 20_000 {
		rules := function.RetryPolicy{MinWait: time.Duration(r.Int64() >> r.IntN(63)), Jitter: function.NoJitter}
		rules.MaxWait = rules.MinWait + time.Duration(r.Int64N(math.MaxInt64-int64(rules.MinWait))>>r.IntN(63))
		n := 1 + r.IntN(1<<r.IntN(20))
		whole, next := BackOff(&rules, n, r.Float64), BackOff(&rules, n+1, r.Float64)
		if whole < rules.MinWait || next < whole || next > rules.MaxWait || whole < rules.MaxWait/2 && next != 2*whole {
			t.Fatalf("%+v: retry %d: got %v, then %v", rules, n, whole, next)
		}
		rules.Jitter = function.FullJitter
		if got := BackOff(&rules, n, r.Float64); got < 0 || got > whole {
			t.Fatalf("%+v, retry %d: got %v, without jitter %v", rules, n, got, whole)
		}
		rules.Jitter = function.EqualJitter
		if got := BackOff(&rules, n, r.Float64); got < whole/2 || got > whole {
			t.Fatalf("%+v, retry %d: got %v, without jitter %v", rules, n, got, whole)
		}
	}
}

// Waits with jitter are evenly distributed: full jitter from 0 to the wait, equal jitter from half of it.
func TestJitterIsEvenlyDistributed(t *testing.T) {
	r := rand.New(rand.NewPCG(2, 5))
	for jitter, least := range map[function.Jitter]float64{function.FullJitter: 0, function.EqualJitter: 0.5} {
		rules := function.RetryPolicy{MinWait: time.Hour, MaxWait: time.Hour, Jitter: jitter}
		const times = 10_000
		var tenths [10]int
		sum := 0.0
		for range times {
			wait := float64(BackOff(&rules, 1, r.Float64)) / float64(time.Hour)
			sum += wait
			tenths[min(9, int((wait-least)/(1-least)*10))]++
		}
		if mean := sum / times; math.Abs(mean-(1+least)/2) > 0.02 {
			t.Errorf("%s: got mean %g, want %g", jitter, mean, (1+least)/2)
		}
		for i, n := range tenths {
			if n < times/20 {
				t.Errorf("%s: got %d of %d waits in tenth %d of the range", jitter, n, times, i)
			}
		}
	}
}

func TestRetryAfter(t *testing.T) {
	now := time.Date(2026, 4, 10, 9, 46, 30, 0, time.UTC)
	const min = 10 * time.Second
	for _, row := range []struct {
		status int
		text   string
		want   time.Duration
		asked  bool
	}{
		{429, "30", 30 * time.Second, true},
		{503, "30", 30 * time.Second, true},
		{503, " 30 ", 30 * time.Second, true},
		{429, "0030", 30 * time.Second, true},
		// MaxWait does not apply.
		{429, "3600", time.Hour, true},
		// Never below MinWait.
		{429, "3", min, true},
		{429, "0", min, true},
		// At most MaxAfter.
		{429, "99999999999", MaxAfter, true},
		{429, "99999999999999999999999999", MaxAfter, true},
		// As a date, in each of its three forms.
		{429, "Fri, 10 Apr 2026 09:47:00 GMT", 30 * time.Second, true},
		{503, "Friday, 10-Apr-26 09:47:00 GMT", 30 * time.Second, true},
		{503, "Fri Apr 10 09:47:00 2026", 30 * time.Second, true},
		{429, "Fri, 10 Apr 2026 09:46:31 GMT", min, true},
		{429, "Thu, 09 Apr 2026 09:47:00 GMT", min, true},
		{429, "Fri, 31 Dec 9999 23:59:59 GMT", MaxAfter, true},
		{429, "Mon, 01 Jan 0001 00:00:00 GMT", min, true},
		// Only 429 and 503 are supported.
		{500, "30", 0, false},
		{502, "30", 0, false},
		{301, "30", 0, false},
		{200, "30", 0, false},
		{0, "30", 0, false},
		// Invalid values.
		{429, "", 0, false},
		{429, "-30", 0, false},
		{429, "+30", 0, false},
		{429, "1.5", 0, false},
		{429, "1e3", 0, false},
		{429, "30s", 0, false},
		{429, "0x10", 0, false},
		{429, "tomorrow", 0, false},
		{429, "2026-04-10T09:47:00Z", 0, false},
		{429, "Fri, 10 Apr 2026 09:47:00 +0200", 0, false},
	} {
		rules := function.RetryPolicy{MinWait: min, MaxWait: 2 * time.Minute}
		h := http.Header{}
		if row.text != "" {
			h.Set("Retry-After", row.text)
		}
		if got, asked := After(&rules, row.status, h, now); got != row.want || asked != row.asked {
			t.Errorf("%d with Retry-After %q: got %v, %t, want %v, %t", row.status, row.text, got, asked, row.want, row.asked)
		}
	}
	// Only the first header counts.
	several := http.Header{"Retry-After": {"40", "50"}}
	if got, asked := After(&function.RetryPolicy{}, 429, several, now); got != 40*time.Second || !asked {
		t.Errorf("%v: got %v, %t, want 40s, true", several, got, asked)
	}
	if got, asked := After(&function.RetryPolicy{}, 503, nil, now); got != 0 || asked {
		t.Errorf("no header: got %v, %t, want 0, false", got, asked)
	}
}

func FuzzRetryAfter(f *testing.F) {
	for _, text := range []string{"30", "99999999999999999999", "Fri, 10 Apr 2026 09:47:00 GMT", "-1", "Monday, 01-Jan-70 00:00:00 GMT"} {
		f.Add(text, int64(1775814390), int64(time.Second))
	}
	f.Fuzz(func(t *testing.T, text string, now, least int64) {
		rules := function.RetryPolicy{MinWait: min(max(0, time.Duration(least)), function.MaxRetryWait)}
		got, asked := After(&rules, 429, http.Header{"Retry-After": {text}}, time.Unix(now%(1<<40), 0))
		if asked && (got < rules.MinWait || got > MaxAfter) || !asked && got != 0 {
			t.Errorf("%q: got %v, %t", text, got, asked)
		}
	})
}
