package guard

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// This file turns the guard's measurements into advice on which limits to set.

// adviceInterval is the shortest time between two messages about the need of requests.
const adviceInterval = time.Minute

// requestUsageRange has the smallest and the largest need of a request that a route has ever shown.
type requestUsageRange struct{ smallest, largest float64 }

func (x *requestUsageRange) add(need float64) {
	if x.smallest == 0 || need < x.smallest {
		x.smallest = max(need, minRequestMemory)
	}
	x.largest = max(x.largest, need)
}

// peakRequestMemory returns the most memory that a request of r has needed. Unlike route.estimatedRequestUsage, it never falls.
func (r *route) peakRequestMemory() (bytes float64) {
	return max(minRequestMemory, r.seen.largest, r.uploads.perByte*r.uploads.longestEver)
}

// largestRoute returns the measured route with the largest need, or nil.
func (e *estimator) largestRoute() (largest *route) {
	for _, r := range e.all {
		if r.proven > 0 && r != e.light && (largest == nil || r.peakRequestMemory() > largest.peakRequestMemory()) {
			largest = r
		}
	}
	return largest
}

// MemoryEstimates returns the bytes in use without requests, and the most that a request has needed. Both are 0 if they are unknown.
func (g *Gate) MemoryEstimates() (idle, request float64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if math.IsInf(g.estimate.remaining[memoryIndex], 0) {
		return 0, 0
	}
	if r := g.estimate.largestRoute(); r != nil {
		request = r.peakRequestMemory()
	}
	return math.Round(g.estimate.idleMemory()), math.Round(request)
}

// memoryAdvice returns a line for the log if measured requests or long uploads fill the memory while others wait, and otherwise "".
func (g *Gate) memoryAdvice(now time.Time) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	e := &g.estimate
	if g.lastStart.IsZero() {
		g.firstIdle = e.idleMemory()
	}
	if g.waiting > 0 && now.Sub(g.advisedOnUploads) >= adviceInterval {
		if i := slices.IndexFunc(e.all, func(r *route) bool { return r.uploads.waitsBehindSlowBody(now) }); i >= 0 {
			g.advised, g.advisedOnUploads = now, now
			return uploadAdvice(e.all[i])
		}
	}
	if g.waiting == 0 || now.Sub(g.advised) < adviceInterval || !slices.ContainsFunc(e.all, (*route).waitsForMemory) {
		return ""
	}
	r := e.largestRoute()
	if r == nil || !e.exceedsThresholdShare(memoryIndex, r.peakRequestMemory(), usageNoiseFraction) {
		return ""
	}
	g.advised = now
	return "requests wait for memory: " + e.memoryAdvice(r, g.firstIdle)
}

// uploadAdvice leaves the decision to the user: until much of a body has arrived, a handler that works in batches looks
// like one that keeps it all.
func uploadAdvice(r *route) string {
	return fmt.Sprintf("requests wait for memory: an upload to %s %s waits behind another, because each reserves memory by its length. "+
		"If the handler does not keep whole bodies in memory, set %s to off, %s to what always fits, and %s to 100. Otherwise raise the memory limit",
		r.method, r.name, contract.SettingName("max_memory"), contract.SettingName("max_inflight"), contract.SettingName("max_queue"))
}

// waitsForMemory reports whether a request waits because it does not fit, and not because others are being measured.
func (r *route) waitsForMemory() bool {
	return r.tickets > r.running && r.refusal.full && r.refusal.kind == Memory || r.uploads.next != nil && r.uploads.basis > 0
}

// memoryAdvice describes the need of r, and recommends a value for max_inflight if the measurement is reliable. It is
// unreliable in two cases. If idle memory has grown far beyond firstIdle, requests may reuse retained memory, and seem to
// need none. If needs vary, the largest request may not have come yet, and concurrent requests show only their mean.
func (e *estimator) memoryAdvice(r *route, firstIdle float64) string {
	const mib = 1 << 20
	need, inflight, queue := r.peakRequestMemory(), contract.SettingName("max_inflight"), contract.SettingName("max_queue")
	text := fmt.Sprintf("idle %.0f MiB, %s %s needs %.0f MiB", e.idleMemory()/mib, r.method, r.name, need/mib)
	basis := "That is the largest need so far"
	if r.uploads.longestEver > 0 {
		basis += ", with bodies of up to " + formatSize(r.uploads.longestEver)
	}
	n, verb := e.maxRequestsInMemory(need), "fit"
	switch {
	case n == 1:
		verb = "fits"
	case e.exceedsThresholdShare(memoryIndex, e.idleMemory()-firstIdle, largeUsageFraction), r.seen.smallest < need*3/4:
		return fmt.Sprintf("%s. %s. But needs differ, or the handler keeps memory, so it is not known how many fit into %.0f MiB. "+
			"Raise the memory limit, or measure: after a restart, send your largest request alone, and read the metric %s. Then set %s to what fits, and %s",
			text, basis, e.memoryLimit/mib, contract.MetricRequestMemory, inflight, queue)
	}
	return fmt.Sprintf("%s, so %d %s into %.0f MiB. %s. Raise the memory limit, or set %s to %[2]d and %[7]s to 100",
		text, n, verb, e.memoryLimit/mib, basis, inflight, queue)
}

func formatSize(n float64) string {
	if n < 1<<20 {
		return fmt.Sprintf("%.0f KiB", math.Ceil(n/(1<<10)))
	}
	return fmt.Sprintf("%.1f MiB", n/(1<<20))
}
