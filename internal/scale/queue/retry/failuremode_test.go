package retry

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
		"the limit has ended":               {[]phase{{"111a222b", 50}, {"b", 150}}, 0, NoFailureMode},
		"bad records beside flaky ones":     {[]phase{{"aaaa1b2222222", 50}}, 0, NoFailureMode},
		"polling":                           {[]phase{{"12c", 50}, {"12", 50}}, time.Minute, NoFailureMode},
		"polling until ready":               {[]phase{{"1112b23c", 50}, {"2", 50}}, time.Minute, NoFailureMode},
		"the same, and one call was ready":  {[]phase{{"a", 1}, {"1112b23c", 50}}, 0, NoFailureMode},
		"flaky, and only bad ones are left": {[]phase{{"aaaa1b22", 50}, {"2", 50}}, 3 * time.Minute, NoFailureMode},
		"never worked":                      {[]phase{{"123", 50}}, time.Minute, NoFailureMode},
		"only bad records are left":         {[]phase{{"1a", 50}, {"234", 50}}, time.Minute, NoFailureMode},
		"too few failures":                  {[]phase{{"a", 50}, {"1", 7}}, time.Minute, NoFailureMode},
		"all fail":                          {[]phase{{"a", 1}, {"1", 8}}, 19 * time.Minute, Outage},
		"all fail for good":                 {[]phase{{"a", 1}, {"1", 8}}, 20 * time.Minute, NoFailureMode},
		"one success ends it":               {[]phase{{"a", 50}, {"1", 200}, {"2", 200}, {"b", 1}}, 0, NoFailureMode},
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
		var p Pacer
		rules, now := &function.RetryPolicy{Attempts: 10, Codes: []int{status}, MaxWait: time.Minute}, time.Now()
		p.RecordAttempt(now, rules, Attempt{Status: 200})
		for range minConsecutiveResults {
			p.RecordAttempt(now.Add(time.Second), rules, Attempt{Status: status, Header: http.Header{"Retry-After": {"1"}}, IsRetried: true})
		}
		if got := p.detector.failureMode(now.Add(2*time.Second), rules); (got == Outage) != isOutage {
			t.Errorf("status %d: %q", status, got)
		}
	}
}

func TestHeldCallsTakeTurnsInAnOutageOnceARetryHasWorked(t *testing.T) {
	for retryWorks, wantLeft := range map[bool]time.Duration{false: time.Minute, true: time.Hour} {
		var p Pacer
		var receipt storage.Receipt
		now := time.Now()
		p.detector.retryWorks = retryWorks
		p.AdoptReportedOutage(now, 503)
		p.Hold(now, receipt, now.Add(time.Minute), stageEarly)
		p.Hold(now, receipt, now.Add(time.Hour), stageEarly)
		p.ReleaseHeld(now, tenAttempts)
		if left := p.held[stageEarly]; len(left) != 1 || left[0].due != now.Add(wantLeft).Unix() {
			t.Errorf("retryWorks=%v: %v are held, want only the call that is due in %v", retryWorks, left, wantLeft)
		}
	}
}

func TestHeldCallReturnsBeforeItExpires(t *testing.T) {
	var p Pacer
	now := time.Now()
	p.AdoptReportedOutage(now, 503)
	last := StageOf(tenAttempts, 9, false)
	if delay := p.AdmitOrDelay(now, tenAttempts, last, now.Add(time.Minute)); delay <= 0 || delay >= time.Minute {
		t.Errorf("it is held for %v, and expires in a minute", delay)
	}
	if delay := p.AdmitOrDelay(now, tenAttempts, last, now.Add(time.Second)); delay != 0 {
		t.Errorf("it is held for %v, and expires in a second", delay)
	}
}

func TestSuccessesOfOtherInstancesAreNotForgotten(t *testing.T) {
	var p Pacer
	p.RecordPeerSuccesses(true, 2000)
	p.RecordPeerSuccesses(false, 1000)
	if got := p.Activity(time.Now(), tenAttempts); !got.FirstWorks || got.LateSuccessAt != 2000 {
		t.Errorf("got %+v, want FirstWorks and the later of the two times", got)
	}
}
