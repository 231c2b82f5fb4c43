package admission

import (
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/light"
)

// RequestClass says which slots a request uses.
type RequestClass int

const (
	// ClassRegular requests are the load: they share max_inflight.
	ClassRegular RequestClass = iota
	// A ClassProbe is a health check or scrape of the handler's own paths. It neither wakes the handler nor waits for the guard.
	ClassProbe
	// ClassLight requests use the handler, but are no load. Only the thresholds of the guard apply to them.
	ClassLight
	numClasses
)

const (
	// maxConcurrentProbes is enough for the kubelet, two scrapers and a load balancer in three zones.
	maxConcurrentProbes = 8
	// maxProxiedProbes keeps slots free for the kubelet, whatever clients send through an Ingress.
	maxProxiedProbes = maxConcurrentProbes / 2
	// minConcurrentProbes may run even if resources are nearly used up: the kubelet would otherwise restart a
	// container that is only busy. Its liveness and readiness probes may coincide.
	minConcurrentProbes = 2
)

// Classifier finds the class of a request.
type Classifier struct {
	ExemptProbes bool
	// ProbePaths and ProbeAgents add to the well-known health checkers.
	ProbePaths, ProbeAgents []string
	Light                   light.List
}

// Classify returns the class of r.
func (k *Classifier) Classify(r *http.Request) RequestClass {
	if k.isProbe(r) {
		return ClassProbe
	}
	if k.Light.Matches(r, r.RequestURI) {
		return ClassLight
	}
	return ClassRegular
}

// isProbe leaves the decision to the gateway that r comes from, if any: it has counted all that it has not marked.
func (k *Classifier) isProbe(r *http.Request) bool {
	if !k.ExemptProbes || !contract.MayBeHealthCheck(r, r.URL.Path) {
		return false
	}
	if r.Header[contract.HeaderStartTime] != nil {
		return r.Header[contract.HeaderHealthCheck] != nil
	}
	return contract.FromHealthChecker(r) || r.Method != http.MethodPost && slices.Contains(k.ProbePaths, r.URL.Path) ||
		slices.ContainsFunc(k.ProbeAgents, func(part string) bool { return strings.Contains(r.UserAgent(), part) })
}

// takeClassSlot gives t a slot of its class, or makes it ClassRegular. So a forged User-Agent gains few slots, and no class is worse
// off than ordinary requests.
func (c *Controller) takeClassSlot(t *Ticket) {
	allowed := math.MaxInt
	if t.Class == ClassProbe {
		allowed = max(minConcurrentProbes, c.guard.Gate.RemainingCapacity())
		if t.request.Header[contract.HeaderPeerAddress] != nil {
			allowed = min(allowed-1, maxProxiedProbes)
		}
	}
	if c.takeSlot(t, t.Arrival, allowed) {
		return
	}
	if t.Class == ClassProbe {
		c.Handler.EndProbe()
	}
	t.Class = ClassRegular
}

// takeSlot takes a slot of t's class if fewer than allowed are taken. Except for a probe, a request with a slot keeps the handler awake.
func (c *Controller) takeSlot(t *Ticket, now time.Time, allowed int) (taken bool) {
	t.hasSlot = c.slots[t.Class].TryAt(now, allowed) == nil
	if t.hasSlot && t.Class != ClassProbe {
		c.Handler.BeginRequest(t.request)
	}
	return t.hasSlot
}
