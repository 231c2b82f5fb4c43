package watchdog

import (
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/http/grpccall"
)

// Probes are health checks and scrapes of the handler's own paths. They and light requests are not load: they have
// slots and metrics of their own.

func (c *Config) classifier() admission.Classifier {
	list, _ := light.Parse(c.LightRequests) // see checkLight
	return admission.Classifier{Light: list, ExemptProbes: c.ExemptProbes, ProbePaths: splitList(c.ExemptProbePaths), ProbeAgents: splitList(c.ExemptProbeUserAgents)}
}

// splitList returns the items of a comma-separated list that are not empty.
func splitList(list string) (items []string) {
	for item := range strings.SplitSeq(list, ",") {
		item = strings.TrimSpace(item)
		if item != "" {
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

func (c *Config) checkLight(report reportFunc) {
	if list, err := light.Parse(c.LightRequests); err != nil {
		report("light_requests", c.LightRequests, err.Error())
	} else if list != nil && c.Mode != ModeHTTP && c.Mode != ModeInproc {
		report("light_requests", c.LightRequests, "no list, or "+contract.Name("mode")+"=http: only a server has light requests")
	}
}

// isLoad reports whether the request has a slot of max_inflight.
func (w *response) isLoad() bool { return w.ticket.Class == admission.Limited }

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
