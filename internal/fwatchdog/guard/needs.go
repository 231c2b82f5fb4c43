package guard

import (
	"fmt"
	"math"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// What the guard has measured also tells the user which limits to set.

// adviceInterval is the shortest time between two messages about the need of requests.
const adviceInterval = time.Minute

// Needs returns the bytes in use without requests, and those that the largest kind of request needs. Both are 0 if they are
// unknown.
func (g *Gate) Needs() (idle, request float64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if math.IsInf(g.estimate.remaining[bytes], 0) {
		return 0, 0
	}
	for _, r := range g.estimate.all {
		if r.proven > 0 && r != g.estimate.light {
			request = max(request, r.need(bytes))
		}
	}
	return math.Round(g.estimate.idle()), math.Round(request)
}

// advice returns a line for the log if measured requests fill the memory while others wait, and otherwise "".
func (g *Gate) advice(now time.Time) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.waiting == 0 || now.Sub(g.advised) < adviceInterval {
		return ""
	}
	e, full := &g.estimate, false
	var largest *route
	for _, r := range e.all {
		full = full || r.tickets > r.running && r.refusal.full && r.refusal.kind == Memory
		if r.running > 0 && r.proven > 0 && e.matters(r) && (largest == nil || r.need(bytes) > largest.need(bytes)) {
			largest = r
		}
	}
	if !full || largest == nil {
		return ""
	}
	g.advised = now
	const mib = 1 << 20
	n, verb := e.fit(largest), "fit"
	if n == 1 {
		verb = "fits"
	}
	return fmt.Sprintf("requests wait for memory: idle %.0f MiB, %s %s needs %.0f MiB, so %d %s into %.0f MiB. Raise the memory limit, or set %s to %[5]d",
		e.idle()/mib, largest.method, largest.name, largest.need(bytes)/mib, n, verb, e.memoryLimit/mib, contract.Name("max_inflight"))
}
