package queue

import (
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

var tenAttempts = &function.Retry{Attempts: 10, MinWait: 10 * time.Second, MaxWait: 2 * time.Minute}

func TestTrouble(t *testing.T) {
	// In a pattern, a digit is an attempt with that number that fails, and a letter from a on one that succeeds.
	type phase struct {
		pattern string
		times   int
	}
	for name, c := range map[string]struct {
		phases []phase
		after  time.Duration
		want   Trouble
	}{
		"all attempts fail alike":           {[]phase{{"111a222b", 50}}, 0, Limit},
		"a restart leaves a first attempt":  {[]phase{{"a", 2}, {"222b", 50}}, 0, Limit},
		"the limit has ended":               {[]phase{{"111a222b", 50}, {"b", 150}}, 0, noTrouble},
		"bad records beside flaky ones":     {[]phase{{"aaaa1b2222222", 50}}, 0, noTrouble},
		"polling":                           {[]phase{{"12c", 50}, {"12", 50}}, time.Minute, noTrouble},
		"polling until ready":               {[]phase{{"1112b23c", 50}, {"2", 50}}, time.Minute, noTrouble},
		"the same, and one call was ready":  {[]phase{{"a", 1}, {"1112b23c", 50}}, 0, noTrouble},
		"flaky, and only bad ones are left": {[]phase{{"aaaa1b22", 50}, {"2", 50}}, 3 * time.Minute, noTrouble},
		"never worked":                      {[]phase{{"123", 50}}, time.Minute, noTrouble},
		"only bad records are left":         {[]phase{{"1a", 50}, {"234", 50}}, time.Minute, noTrouble},
		"too few failures":                  {[]phase{{"a", 50}, {"1", 7}}, time.Minute, noTrouble},
		"all fail":                          {[]phase{{"a", 1}, {"1", 8}}, 19 * time.Minute, Outage},
		"all fail for good":                 {[]phase{{"a", 1}, {"1", 8}}, 20 * time.Minute, noTrouble},
		"one success ends it":               {[]phase{{"a", 50}, {"1", 200}, {"2", 200}, {"b", 1}}, 0, noTrouble},
	} {
		var o outcomes
		now := time.Now()
		for _, p := range c.phases {
			for range p.times {
				for _, letter := range p.pattern {
					now = now.Add(10 * time.Millisecond)
					if letter >= 'a' {
						o.succeeded(now, tenAttempts, int(letter-'a'), time.Millisecond)
					} else {
						o.failed(now, tenAttempts, int(letter-'1'), 503, time.Millisecond)
					}
				}
			}
		}
		if got := o.trouble(now.Add(c.after), tenAttempts); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestRetryAfterWith503IsNoTrouble(t *testing.T) {
	for status, isOutage := range map[int]bool{503: false, 429: true} {
		var p pacer
		rules, now := &function.Retry{Attempts: 10, Codes: []int{status}, MaxWait: time.Minute}, time.Now()
		p.count(now, rules, 0, &Response{Status: 200}, 0)
		for range evidence {
			p.count(now.Add(time.Second), rules, 0, &Response{Status: status, Header: http.Header{"Retry-After": {"1"}}}, 0)
		}
		if got := p.outcomes.trouble(now.Add(2*time.Second), rules); (got == Outage) != isOutage {
			t.Errorf("status %d: %q", status, got)
		}
	}
}

func TestHeldCallReturnsBeforeItExpires(t *testing.T) {
	var p pacer
	now := time.Now()
	p.learnOutage(now, 503)
	if delay := p.admit(now, tenAttempts, 9, now.Add(time.Minute)); delay <= 0 || delay >= time.Minute {
		t.Errorf("it is held for %v, and expires in a minute", delay)
	}
	if delay := p.admit(now, tenAttempts, 9, now.Add(time.Second)); delay != 0 {
		t.Errorf("it is held for %v, and expires in a second", delay)
	}
}
