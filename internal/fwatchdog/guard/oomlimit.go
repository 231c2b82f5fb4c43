package guard

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/oomlimit"
)

// The estimator cannot foresee a need that neither the path nor the body shows. If such requests keep killing the server, the
// Gate applies the rule of package oomlimit on top of it. This file says which requests count towards that limit:
//
//   - Light requests and streams never do.
//   - Those of a small route do not once another route is known to be large, so that a page does not wait behind exports.
//   - A request that has run for some seconds without much memory may be a long poll, and stops counting. It may also be a
//     slow download that allocates later, so further ones of its route still start one by one. They only compete with each other.
//   - One that has run for that long with much memory may wait for a call to its own server. Other routes pass it if there is room,
//     or if they have been small so far.

// oomLimit is the limit after repeated OOM kills. Gate.mu guards it.
type oomLimit struct {
	rule  oomlimit.Limit
	usual int // the number at which it ends
	// firstStart is that of the first request under the limit. Until then, the usage is that of the load before it.
	firstStart time.Time
	// warmSince is when the first request of a route has last ended. Each such request may have loaded a model.
	warmSince time.Time
	peak      memoryPeak
	round     oomRound
	logged    OOMLimitStatus
}

// oomRound is what has happened since the limit was last judged.
type oomRound struct {
	hasEnded bool
	// lackedMemory means that the estimator has held a request back. The peak is then that of fewer requests than the limit allows.
	lackedMemory bool
}

// OOMLimitStatus describes the limit after repeated OOM kills. It is zero while there is none.
type OOMLimitStatus struct {
	// Allowed is how many requests may run at once.
	Allowed int
	// Suggested is the max_inflight that avoids such kills, judging by the largest request so far.
	Suggested int
}

// BeginOOMLimit lets one request run at a time, and more as they fit, up to Config.MaxInflight. It replaces a present limit.
func (g *Guard) BeginOOMLimit(restart oomlimit.Restart) {
	usual := oomlimit.DefaultEnd
	if g.maxInflight > 0 {
		usual = g.maxInflight
	}
	g.Gate.updateAndNotify(func() { g.Gate.oom = &oomLimit{rule: oomlimit.Limit{Restart: restart}, usual: usual} })
}

// OOMLimit returns the state of the limit that BeginOOMLimit has begun.
func (g *Gate) OOMLimit(now time.Time) OOMLimitStatus {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.oom == nil {
		return OOMLimitStatus{}
	}
	return g.oom.status(&g.estimate, now)
}

func (l *oomLimit) status(e *estimator, now time.Time) OOMLimitStatus {
	allowed := l.rule.Allowed(now)
	s := OOMLimitStatus{Allowed: allowed, Suggested: allowed}
	if r := e.largestRoute(); r != nil {
		s.Suggested = min(allowed, e.maxRequestsInMemory(r.peakRequestMemory()))
	}
	return s
}

// holds reports whether another request of r must wait for the running ones.
func (l *oomLimit) holds(r *route, running *ticketList, e *estimator, now time.Time) bool {
	if e.isSmallBesideLarge(r) {
		return false
	}
	free := l.rule.Allowed(now)
	for t := running.first; t != nil && free > 0; t = t.next {
		switch {
		case !t.mayBeLimited():
		case e.onlyWaits(t, now):
			t.route.hasLongWaits = true
		case t.route == r:
			free--
		case e.mayHaveSent(t, r, now):
		case !e.mayPoll(r) && !e.mayPoll(t.route) && !e.isSmallBesideLarge(t.route):
			free--
		}
	}
	return free == 0
}

// mayBeLimited is false for light requests and streams.
func (t *Ticket) mayBeLimited() bool { return !t.Light && !t.Stream && !t.endless.Load() }

func (e *estimator) onlyWaits(t *Ticket, now time.Time) bool {
	return now.Sub(t.start) >= smallRequestSettleTime && !e.holdsMuchMemory(t.route)
}

// mayHaveSent reports whether t may be waiting for a request of r, and that request is small, or would fit even if it were
// as large as t.
func (e *estimator) mayHaveSent(t *Ticket, r *route, now time.Time) bool {
	fits := t.route.held[memoryIndex] <= float64(t.route.running)*e.remaining[memoryIndex]
	return (fits || e.hasBeenSmall(r)) && now.Sub(t.start) >= smallRequestSettleTime && !e.hasLargeUsage(r)
}

func (e *estimator) mayPoll(r *route) bool { return r.hasLongWaits && !e.holdsMuchMemory(r) }

// holdsMuchMemory looks at the present, and not at the estimate: an open poll may have been charged with what caused the kill.
func (e *estimator) holdsMuchMemory(r *route) bool {
	return e.exceedsThresholdShare(memoryIndex, r.held[memoryIndex], largeUsageFraction)
}

// isSmallBesideLarge reports whether a round of requests has shown r to be small, while another route explains the kills.
func (e *estimator) isSmallBesideLarge(r *route) bool {
	return r.served >= oomlimit.RequestsPerRound && e.hasBeenSmall(r) && e.hasBeenLarge(e.largestRoute())
}

func (e *estimator) hasBeenSmall(r *route) bool {
	return r.served > 0 && !e.hasSignificantUsage(r) && !e.hasBeenLarge(r)
}

func (e *estimator) hasBeenLarge(r *route) bool {
	return r != nil && e.exceedsThresholdShare(memoryIndex, r.peakRequestMemory(), largeUsageFraction)
}

func (l *oomLimit) countStart(t *Ticket) {
	if l.firstStart.IsZero() && t.mayBeLimited() {
		l.firstStart = t.start
	}
}

// countServed counts a request that has got its response. One that began before the limit says nothing about it.
func (l *oomLimit) countServed(t *Ticket, e *estimator, now time.Time) {
	isUnderLimit := !l.firstStart.IsZero() && !t.start.Before(l.firstStart)
	if !isUnderLimit || !t.mayBeLimited() || e.isSmallBesideLarge(t.route) {
		return
	}
	if t.route.servedUnder != l {
		t.route.servedUnder = l
		l.warmSince = now
		l.peak.isWarm = false
	}
	if l.rule.CountEnded(now, 1) {
		l.round.hasEnded = true
	}
}

// update takes the memory's usage in a sample that began at now, and that before the handler's first request, as shares of
// the limit. It reports whether a round has ended without room for more requests.
func (l *oomLimit) update(usage, coldBase float64, now time.Time) (stays bool) {
	if isAfter(now, l.firstStart) {
		l.peak.addUnderLoad(usage, isAfter(now, l.warmSince))
	} else {
		l.peak = newMemoryPeak(coldBase)
	}
	round := l.round
	if !round.hasEnded {
		return false
	}
	l.round = oomRound{}
	if round.lackedMemory || l.peak.shares().IsFull() {
		return true
	}
	l.rule.DoubleIfRoom(now, l.rule.Allowed(now), l.peak.shares())
	return false
}

// updateOOMLimit passes a sample of the memory to the limit, if there is one. It returns a line for the log, or "". The caller holds mu.
func (g *Gate) updateOOMLimit(usage, coldBase float64, now time.Time) (message string) {
	l := g.oom
	if l == nil {
		return ""
	}
	stays := l.update(usage, coldBase, now)
	if l.rule.HasEnded(now, l.usual) {
		g.oom = nil
		return fmt.Sprintf("the limit after the OOM kills has ended. If they come from a leak, set %s; if from single large requests, raise the memory limit, or set %s",
			contract.SettingName("handler_max_requests"), contract.SettingName("max_body"))
	}
	s := l.status(&g.estimate, now)
	if !stays || s == l.logged {
		return ""
	}
	l.logged = s
	return fmt.Sprintf("the limit after the OOM kills stays at %d, because twice as many requests would not fit. "+
		"To avoid such kills, raise the memory limit, or set %s to %d and %s to 100",
		s.Allowed, contract.SettingName("max_inflight"), s.Suggested, contract.SettingName("max_queue"))
}

// isAfter reports whether an event has happened, and now is later.
func isAfter(now, event time.Time) bool { return !event.IsZero() && now.After(event) }
