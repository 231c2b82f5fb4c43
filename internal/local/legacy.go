package local

import (
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// This file is only for a legacy fwatchdog, which writes no events, or fewer fields: docs/guides/updating.md promises that
// weir works with it. The texts are those of such versions, so they never change.

var (
	legacyMessagePattern   = regexp.MustCompile(`^(?:\d{4}/\d\d/\d\d \d\d:\d\d:\d\d |\{"time":"[^"]*","level":"INFO","msg":")(.*?)(?:"\})?$`)
	legacyListeningPattern = regexp.MustCompile(`^Listening on port: \d+$`)
	legacyStartingPattern  = regexp.MustCompile(`^(?:Forking: |upstream_url is not set: starting the handler with PORT=(\d+))`)
	legacyServingPattern   = regexp.MustCompile(`^forwarding requests to the handler at \S+:(\d+)`)
	legacyWaitingPattern   = regexp.MustCompile(`^not ready after (\w+): (?:the handler listens only on ([^;]*)|.*so set upstream_url=(.*))?`)
	legacyFailurePattern   = regexp.MustCompile(`^[A-Z]+ \S+ - 50[04]\b|killing it|command not (found|executable)`)
)

// legacyEvent returns the event for a line of a legacy fwatchdog's stderr. For most lines, it has no kind.
func legacyEvent(line string) (e contract.Event) {
	found := legacyMessagePattern.FindStringSubmatch(line)
	if found == nil || strings.HasPrefix(found[1], "stderr: ") {
		return e
	}
	e.Text = found[1]
	is := func(r *regexp.Regexp) bool { found = r.FindStringSubmatch(e.Text); return found != nil }
	switch {
	case is(legacyListeningPattern):
		e.Kind = contract.EventListening
	case is(legacyStartingPattern):
		e.Kind = contract.EventStarting
		e.Port, _ = strconv.Atoi(found[1])
	case is(legacyServingPattern):
		e.Kind = contract.EventServing
		e.Port, _ = strconv.Atoi(found[1])
	case is(legacyWaitingPattern):
		waited, _ := time.ParseDuration(found[1])
		e.Kind, e.Seconds, e.Unusable, e.Elsewhere = contract.EventSlowStart, int(waited.Seconds()), found[2], found[3]
	case is(legacyFailurePattern):
		e.Kind = contract.EventFailure
	}
	return e
}

// readLegacyEvent takes an event from a line of stderr, unless fwatchdog has written one itself. The caller holds mu.
func (s *watchdogSession) readLegacyEvent(line string) {
	if s.hasEvents {
		return
	}
	if e := legacyEvent(line); e.Kind != "" {
		// A fwatchdog with events has written the first one by now, but its goroutine may be late.
		s.readPendingEvents()
		if !s.hasEvents {
			s.handleEvent(e)
		}
	} else if p := s.r.workload.provider; s.open && s.given == 0 && !s.listens { // with upstream_url, no line says that the server listens
		p.mu.Lock()
		defer p.mu.Unlock()
		s.listens = s.r.workload.isStarted(s.r)
	}
}

// completeLegacyEvent sets Repeats for a fwatchdog whose events lack that field. The caller holds mu.
func (s *watchdogSession) completeLegacyEvent(e contract.Event) contract.Event {
	switch {
	case e.Kind == contract.EventStopping:
		s.stopReason = e.Text
	case e.Kind == contract.EventFailure && !e.Repeats:
		e.Repeats = s.stopReason != "" && strings.Contains(e.Text, s.stopReason)
	}
	return e
}
