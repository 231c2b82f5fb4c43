package watchdog

import (
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/http/grpccall"
)

// Probes are health checks and scrapes of the handler's own paths. They are not load: they have
// slots of their own, and only watchdog_probe_requests_total counts them.

func (c *Config) classifier() admission.Classifier {
	return admission.Classifier{ExemptProbes: c.ExemptProbes, ProbePaths: splitList(c.ExemptProbePaths), ProbeAgents: splitList(c.ExemptProbeUserAgents)}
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
	return ok && ww.ticket.Class == admission.Probe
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
