package retry

import (
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

func TestInstanceWithoutFirstAttemptsLearnsOfAnOutage(t *testing.T) {
	rules := &function.RetryPolicy{Attempts: 10, MinWait: 10 * time.Second, MaxWait: 2 * time.Minute}
	busy, quiet := NewPacer(slog.New(slog.DiscardHandler)), NewPacer(slog.New(slog.DiscardHandler))
	now := time.Unix(1e9, 0)
	record := func(p *Pacer, a Attempt) {
		now = now.Add(time.Second)
		p.RecordAttempt(now, rules, a)
	}
	modeAfterReport := func() FailureMode {
		quiet.AdoptPolledOutage(busy.Activity(now, rules).PolledSince)
		return quiet.SharedFailure(now, rules, 0, 100)
	}

	record(quiet, Attempt{Status: http.StatusOK})
	for range minConsecutiveResults {
		record(busy, Attempt{Status: http.StatusServiceUnavailable, Header: http.Header{"Retry-After": {"10"}}})
	}
	if mode := modeAfterReport(); mode != Outage {
		t.Errorf("a last attempt fails in the mode %q, and so its call dies", mode)
	}
	record(quiet, Attempt{Status: http.StatusOK})
	if mode := modeAfterReport(); mode != NoFailureMode {
		t.Errorf("after a later success, the mode is %q", mode)
	}
}
