package watchdog

import (
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
)

// Probes are health checks and scrapes of the handler's own paths. They and light requests are not load: they have
// slots and metrics of their own.

func (c *Config) classifier() admission.Classifier {
	list, _ := light.Parse(c.LightRequests) // see checkLightRequests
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

func (c *Config) checkLightRequests(report reportFunc) {
	if list, err := light.Parse(c.LightRequests); err != nil {
		report("light_requests", c.LightRequests, err.Error())
	} else if list != nil && c.Mode != ModeHTTP && c.Mode != ModeInproc {
		report("light_requests", c.LightRequests, "no list, or "+contract.SettingName("mode")+"=http: only a server has light requests")
	}
}
