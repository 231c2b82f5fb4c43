package watchdog

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/limiter"
)

// Probes are health checks and scrapes of the handler's own paths. They are not load: they have
// slots of their own, and only watchdog_probe_requests_total counts them.

const (
	// maxProbes is enough for the kubelet, two scrapers and a load balancer in three zones.
	maxProbes = 8
	// maxProxiedProbes keeps slots free for the kubelet, whatever clients send through an Ingress.
	maxProxiedProbes = maxProbes / 2
	// minProbes may run even if resources are nearly used up: the kubelet would otherwise restart a
	// container that is only busy. Its liveness and readiness probes may coincide.
	minProbes = 2
)

// exemptProbes recognizes probes, and limits them.
type exemptProbes struct {
	enabled       bool
	paths, agents []string // of the settings
	slots         *limiter.Limiter
}

func newExemptProbes(c *Config) exemptProbes {
	return exemptProbes{
		enabled: c.ExemptProbes, paths: splitList(c.ExemptProbePaths), agents: splitList(c.ExemptProbeUserAgents),
		slots: limiter.New(maxProbes, 0),
	}
}

// splitList returns the items of a comma-separated list that are not empty.
func splitList(list string) (items []string) {
	for item := range strings.SplitSeq(list, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

func (c *Config) checkProbePaths(report reportFunc) {
	invalid := func(path string) bool { return path[0] != '/' || strings.ContainsAny(path, "?*") }
	if slices.ContainsFunc(splitList(c.ExemptProbePaths), invalid) {
		report("exempt_probe_paths", c.ExemptProbePaths, "paths that begin with /, without a query or *, separated by commas")
	}
}

// match reports whether r is a probe. For a request from a gateway, the gateway decides: it has counted
// all that it has not marked.
func (p *exemptProbes) match(r *http.Request) bool {
	if !p.enabled || !contract.MayBeMonitor(r, r.URL.Path) {
		return false
	}
	if r.Header[contract.HeaderStartTime] != nil {
		return r.Header[contract.HeaderMonitor] != nil
	}
	return contract.FromMonitor(r) || r.Method != http.MethodPost && slices.Contains(p.paths, r.URL.Path) ||
		slices.ContainsFunc(p.agents, func(part string) bool { return strings.Contains(userAgent(r), part) })
}

// userAgent is a faster r.UserAgent.
func userAgent(r *http.Request) string {
	if values := r.Header["User-Agent"]; len(values) > 0 {
		return values[0]
	}
	return ""
}

// isProbe reports whether rw belongs to a probe.
func isProbe(rw http.ResponseWriter) bool {
	ww, ok := rw.(*response)
	return ok && ww.probe
}

// serveProbe passes a probe to the handler. If there is no slot for it, serveProbe returns false, and r is an
// ordinary request from then on. So a forged User-Agent gains few slots, and a real probe is never
// worse off than other requests.
func (w *Watchdog) serveProbe(ww *response, r *http.Request, arrival time.Time) bool {
	if !w.supervisor.BeginCheck() {
		ww.answerProbe(r)
		return true
	}
	defer w.supervisor.EndCheck()
	allowed := max(minProbes, w.resources.Gate.Room())
	if r.Header[contract.HeaderPeer] != nil {
		allowed = min(allowed-1, maxProxiedProbes)
	}
	if w.probes.slots.TryAt(arrival, allowed) != nil {
		ww.probe = false
		return false
	}
	defer func() {
		if ww.lingering != nil {
			ww.releaseLater(w.probes.slots.Release)
			return
		}
		w.probes.slots.Release()
	}()
	if err := w.awaitStartup(r, arrival); err != nil {
		w.fail(ww, r, err)
		return true
	}
	w.invoke(ww, r, arrival, time.Now())
	return true
}

// awaitStartup lets a probe wait until the handler accepts connections. In holdRequest, the resource guard
// would count it.
func (w *Watchdog) awaitStartup(r *http.Request, arrival time.Time) error {
	if w.supervisor == nil || w.supervisor.State() != handler.Starting {
		return nil
	}
	deadline := wait.Earlier(arrival.Add(w.cfg.readyPathTimeout()), after(arrival, requestTimeout(r)))
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case <-w.supervisor.Started():
		return nil
	case <-timer.C:
		return errNotListening
	case <-r.Context().Done():
		return context.Canceled
	}
}

// observeProbe counts a probe.
func (m *metrics) observeProbe(code int) { m.probes.WithLabelValues(strconv.Itoa(code)).Inc() }

// asleepBody is a comment in Prometheus' text format, so a scrape succeeds without samples.
const asleepBody = "# OK: fwatchdog answers for this handler while it sleeps\n"

// answerProbe responds in place of a sleeping handler, as weir does for a function at zero.
func (w *response) answerProbe(r *http.Request) {
	w.fromHandler = false
	h := w.Header()
	h[contract.HeaderInternal] = internalWatchdog
	h.Set(contract.HeaderMonitor, "asleep")
	h.Set("Cache-Control", "no-store")
	if r.Method == http.MethodPost {
		grpccall.Succeed(w, contract.GRPCServing)
		return
	}
	h.Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	h.Set("Content-Length", strconv.Itoa(len(asleepBody)))
	_, _ = io.WriteString(w, asleepBody) // fails only if the client disconnected
}
