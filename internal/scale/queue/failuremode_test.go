package queue

import (
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

var tenAttempts = &function.RetryPolicy{Attempts: 10, MinWait: 10 * time.Second, MaxWait: 2 * time.Minute}

func TestTrouble(t *testing.T) {
	// In a pattern, a digit is an attempt with that number that fails, and a letter from a on one that succeeds.
	type phase struct {
		pattern string
		times   int
	}
	for name, c := range map[string]struct {
		phases []phase
		after  time.Duration
		want   FailureMode
	}{
		"all attempts fail alike":           {[]phase{{"111a222b", 50}}, 0, RateLimited},
		"a restart leaves a first attempt":  {[]phase{{"a", 2}, {"222b", 50}}, 0, RateLimited},
		"the limit has ended":               {[]phase{{"111a222b", 50}, {"b", 150}}, 0, noFailureMode},
		"bad records beside flaky ones":     {[]phase{{"aaaa1b2222222", 50}}, 0, noFailureMode},
		"polling":                           {[]phase{{"12c", 50}, {"12", 50}}, time.Minute, noFailureMode},
		"polling until ready":               {[]phase{{"1112b23c", 50}, {"2", 50}}, time.Minute, noFailureMode},
		"the same, and one call was ready":  {[]phase{{"a", 1}, {"1112b23c", 50}}, 0, noFailureMode},
		"flaky, and only bad ones are left": {[]phase{{"aaaa1b22", 50}, {"2", 50}}, 3 * time.Minute, noFailureMode},
		"never worked":                      {[]phase{{"123", 50}}, time.Minute, noFailureMode},
		"only bad records are left":         {[]phase{{"1a", 50}, {"234", 50}}, time.Minute, noFailureMode},
		"too few failures":                  {[]phase{{"a", 50}, {"1", 7}}, time.Minute, noFailureMode},
		"all fail":                          {[]phase{{"a", 1}, {"1", 8}}, 19 * time.Minute, Outage},
		"all fail for good":                 {[]phase{{"a", 1}, {"1", 8}}, 20 * time.Minute, noFailureMode},
		"one success ends it":               {[]phase{{"a", 50}, {"1", 200}, {"2", 200}, {"b", 1}}, 0, noFailureMode},
	} {
		var o failureDetector
		now := time.Now()
		for _, p := range c.phases {
			for range p.times {
				for _, letter := range p.pattern {
					now = now.Add(10 * time.Millisecond)
					if letter >= 'a' {
						o.recordSuccess(now, tenAttempts, int(letter-'a'), time.Millisecond)
					} else {
						o.recordFailure(now, tenAttempts, int(letter-'1'), 503, time.Millisecond)
					}
				}
			}
		}
		if got := o.failureMode(now.Add(c.after), tenAttempts); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestRetryAfterWith503IsNoTrouble(t *testing.T) {
	for status, isOutage := range map[int]bool{503: false, 429: true} {
		var p retryPacer
		rules, now := &function.RetryPolicy{Attempts: 10, Codes: []int{status}, MaxWait: time.Minute}, time.Now()
		p.recordAttempt(now, rules, 0, &Response{Status: 200}, 0)
		for range minConsecutiveResults {
			p.recordAttempt(now.Add(time.Second), rules, 0, &Response{Status: status, Header: http.Header{"Retry-After": {"1"}}}, 0)
		}
		if got := p.detector.failureMode(now.Add(2*time.Second), rules); (got == Outage) != isOutage {
			t.Errorf("status %d: %q", status, got)
		}
	}
}

func TestHeldCallsTakeTurnsInAnOutageOnceARetryHasWorked(t *testing.T) {
	for retryWorks, wantLeft := range map[bool]time.Duration{false: time.Minute, true: time.Hour} {
		var p retryPacer
		var receipt storage.Receipt
		now := time.Now()
		p.detector.retryWorks = retryWorks
		p.adoptReportedOutage(now, 503)
		p.hold(now, receipt, now.Add(time.Minute), retryStageEarly)
		p.hold(now, receipt, now.Add(time.Hour), retryStageEarly)
		p.releaseHeld(now, tenAttempts)
		if left := p.held[retryStageEarly]; len(left) != 1 || left[0].due != now.Add(wantLeft).Unix() {
			t.Errorf("retryWorks=%v: %v are held, want only the call that is due in %v", retryWorks, left, wantLeft)
		}
	}
}

func TestHeldCallReturnsBeforeItExpires(t *testing.T) {
	var p retryPacer
	now := time.Now()
	p.adoptReportedOutage(now, 503)
	crashed := &storage.Record{Call: storage.Call{Attempts: 9, Reason: reasonCrashed}}
	if delay := p.admitOrDelay(now, tenAttempts, crashed, now.Add(time.Minute)); delay <= 0 || delay >= time.Minute {
		t.Errorf("it is held for %v, and expires in a minute", delay)
	}
	if delay := p.admitOrDelay(now, tenAttempts, crashed, now.Add(time.Second)); delay != 0 {
		t.Errorf("it is held for %v, and expires in a second", delay)
	}
}
