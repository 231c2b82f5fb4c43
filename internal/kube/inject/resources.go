package inject

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
)

// Amounts are in thousandths of a core or a byte, and 0 if they are not set.
const mebibyte = 1000 << 20

// ResourceAmounts is the request and the limit of the sidecar for one resource, as quantities. Empty ones get defaults.
type ResourceAmounts struct{ Request, Limit string }

// sidecarResource has the defaults of the sidecar for CPU or memory.
type sidecarResource struct {
	name string
	// request and limit are the usual ones. idle is what the sidecar uses anyway.
	request, limit, idle int64
	// leastRequest and leastLimit apply beside a small application. step is the unit of calculated amounts.
	leastRequest, leastLimit, step int64
}

var sidecarResources = []sidecarResource{
	{name: "cpu", request: 10, limit: 100, idle: 1, leastRequest: 2, leastLimit: 10, step: 1},
	{name: "memory", request: 16 * mebibyte, limit: 128 * mebibyte, idle: 12 * mebibyte, leastRequest: 16 * mebibyte, leastLimit: 24 * mebibyte, step: mebibyte},
}

var (
	quantityPattern = regexp.MustCompile(`^\+?([\d.]+(?:[eE][-+]?\d+)?)(|[mkMGT]|[KMGT]i)$`)
	quantityUnits   = map[string]float64{"m": 1, "": 1e3, "k": 1e6, "M": 1e9, "G": 1e12, "T": 1e15, "Ki": 1000 << 10, "Mi": 1000 << 20, "Gi": 1000 << 30, "Ti": 1000 << 40}
)

// parseMilliQuantity returns a quantity in thousandths, so that 0.5 equals 500m, or 0 if it is invalid.
func parseMilliQuantity(text string) int64 {
	match := quantityPattern.FindStringSubmatch(text)
	if match == nil {
		return 0
	}
	f, _ := strconv.ParseFloat(match[1], 64)
	return int64(min(f*quantityUnits[match[2]]+0.5, 1<<56))
}

func formatMilliQuantity(n int64) string {
	switch {
	case n%mebibyte == 0:
		return fmt.Sprint(n/mebibyte, "Mi")
	case n%1000 == 0:
		return fmt.Sprint(n / 1000)
	}
	return fmt.Sprint(n, "m")
}

func (r sidecarResource) flagName(part string) string { return "--sidecar-" + r.name + "-" + part }

func (o Options) resourceAmounts(r sidecarResource) ResourceAmounts {
	return map[string]ResourceAmounts{"cpu": o.CPU, "memory": o.Memory}[r.name]
}

func (r sidecarResource) check(a ResourceAmounts) error {
	for _, f := range [][2]string{{"request", a.Request}, {"limit", a.Limit}} {
		if f[1] != "" && parseMilliQuantity(f[1]) < r.step {
			return fmt.Errorf("%s is %q, expected an amount such as %s", r.flagName(f[0]), f[1], formatMilliQuantity(r.limit))
		}
	}
	if a.Limit != "" && parseMilliQuantity(a.Limit) <= r.idle {
		return fmt.Errorf("%s is %q, but even an idle sidecar needs more than %s", r.flagName("limit"), a.Limit, formatMilliQuantity(r.idle))
	}
	if a.Limit != "" && parseMilliQuantity(a.Request) > parseMilliQuantity(a.Limit) {
		return fmt.Errorf("%s is above %s", r.flagName("request"), r.flagName("limit"))
	}
	return nil
}

// sumOf returns the sum of the requests of containers, and that of their limits. Each is 0 unless all have one.
func (r sidecarResource) sumOf(containers ...*node) (request, limit int64) {
	allRequest, allLimit := true, true
	for _, c := range containers {
		most := c.get("resources", "limits", r.name)
		least := cmp.Or(c.get("resources", "requests", r.name), most)
		request, allRequest = request+parseMilliQuantity(least.String()), allRequest && !least.isMissingOrNull()
		limit, allLimit = limit+parseMilliQuantity(most.String()), allLimit && !most.isMissingOrNull()
	}
	if !allRequest {
		request = 0
	}
	if !allLimit {
		limit = 0
	}
	return request, limit
}

// defaultResources follows the application. An HPA divides by the requests of the whole pod, so the sidecar's
// must be small beside them. A CPU limit only delays the sidecar, but if all containers have one, a
// ResourceQuota may demand it. A pod of the class Guaranteed stays in it.
func (w *workload) defaultResources() *node {
	if len(w.podSpec().get("resources").entries()) > 0 {
		return nil // it shares those of the pod, which its own might exceed
	}
	guaranteed := !slices.ContainsFunc(sidecarResources, func(r sidecarResource) bool {
		request, limit := r.sumOf(w.allContainers()...)
		return limit == 0 || request != limit
	})
	var result *node
	for _, r := range sidecarResources {
		application, _ := r.sumOf(w.longRunningContainers()...)
		request, limit := r.request, r.limit
		if guaranteed {
			request = min(max(application/20/r.step*r.step, r.leastLimit), r.limit)
			limit = request
		} else if application > 0 {
			request = min(max(application/10/r.step*r.step, r.leastRequest), r.request)
		}
		result = result.withValueAt(plainStringNode(formatMilliQuantity(request)), "requests", r.name)
		if _, limited := r.sumOf(w.allContainers()...); limited > 0 || r.name == "memory" {
			result = result.withValueAt(plainStringNode(formatMilliQuantity(limit)), "limits", r.name)
		}
	}
	return result
}

// withResources returns the sidecar with the amounts of the flags. Where only the request or the limit is given,
// the other follows if the two were equal, or if the request would exceed the limit.
func (o Options) withResources(sidecar *node) *node {
	for _, r := range sidecarResources {
		request, limit := r.sumOf(sidecar)
		a := o.resourceAmounts(r)
		if a.Limit == "" && limit > 0 && (request == limit || parseMilliQuantity(a.Request) > limit) {
			a.Limit = a.Request
		} else if a.Request == "" && request > 0 && (request == limit || request > parseMilliQuantity(a.Limit)) {
			a.Request = a.Limit
		}
		for _, f := range [][2]string{{"requests", a.Request}, {"limits", a.Limit}} {
			if f[1] != "" && parseMilliQuantity(f[1]) != parseMilliQuantity(sidecar.get("resources", f[0], r.name).String()) {
				sidecar = sidecar.withValueAt(quotedStringNode(f[1]), "resources", f[0], r.name)
			}
		}
	}
	return sidecar
}

// warnOfLimitRanges warns of each LimitRange that rejects pods because of the sidecar, with the flags that satisfy it.
func (w *workload) warnOfLimitRanges(sidecar *node) {
	for _, limitRange := range w.relatedObjects("LimitRange", "") {
		var flags []string
		for _, r := range sidecarResources {
			if request, limit, fits := w.fitLimitRange(r, sidecar, limitRange); !fits && limit < r.leastLimit {
				flags = []string{"room for " + formatMilliQuantity(r.leastLimit) + " of " + r.name + " to its max"}
				break
			} else if !fits {
				flags = append(flags, r.flagName("request")+"="+formatMilliQuantity(request), r.flagName("limit")+"="+formatMilliQuantity(limit))
			}
		}
		if len(flags) > 0 {
			w.warn("will get no pods, because the LimitRange %.253q rejects the resources of the sidecar: add %s", nameOf(limitRange), strings.Join(flags, " "))
		}
	}
}

// fitLimitRange reports whether a LimitRange admits the sidecar, and returns amounts that it admits.
func (w *workload) fitLimitRange(r sidecarResource, sidecar, limitRange *node) (request, limit int64, fits bool) {
	request, limit = r.sumOf(sidecar)
	least, most, ratio := int64(0), int64(math.MaxInt64), 0.0
	for _, l := range append([]*node{limitRange}, w.relatedObjects("LimitRange", "")...) { // the defaults of all apply
		for _, item := range l.get("spec", "limits").list() {
			get := func(key string) int64 { return parseMilliQuantity(item.get(key, r.name).String()) }
			kind := item.get("type").String()
			if kind == "Container" {
				limit = cmp.Or(limit, get("default"), get("max"))
				request = cmp.Or(request, get("defaultRequest"), get("default"), get("max"), get("min"))
			}
			if _, others := r.sumOf(w.longRunningContainers()...); l == limitRange && kind == "Pod" && 0 < others && others <= get("max") {
				most = min(most, get("max")-others)
			} else if l == limitRange && kind == "Container" {
				least, most, ratio = get("min"), min(most, cmp.Or(get("max"), most)), float64(get("maxLimitRequestRatio"))/1000
			}
		}
	}
	fits = least <= request && max(request, limit) <= most && (limit == 0 || request <= limit) &&
		(ratio == 0 || limit > 0 && float64(limit) <= ratio*float64(request))
	limit = min(max(min(cmp.Or(limit, r.limit), r.limit), request, least), most)
	request = max(request, least)
	if ratio > 0 {
		request = max(request, int64(math.Ceil(float64(limit)/ratio/float64(r.step)))*r.step)
	}
	return min(request, limit), limit, fits
}

const (
	// defaultHPAUtilization is the utilization in percent of an HPA without metrics, and is assumed for one that is not in the input.
	defaultHPAUtilization = 80
	// hpaTolerance is how far above its target an HPA begins to add pods.
	hpaTolerance = 1.1
)

// warnOfHPAUtilization warns if the application at its limit makes an HPA add pods without the sidecar, but not with it.
func (w *workload) warnOfHPAUtilization(sidecar *node) {
	hpas := w.hpas()
	for _, r := range sidecarResources {
		who, target := "an HPA", defaultHPAUtilization
		if len(hpas) > 0 {
			who, target = fmt.Sprintf("the HPA %.253q", nameOf(hpas[0])), r.hpaTargetUtilization(hpas[0].get("spec"))
		} else if w.kind == function.KindStatefulSet || w.needsSingleWriter() || w.hasLongLivedConnections() {
			return // such workloads rarely have one
		}
		request, limit := r.sumOf(w.longRunningContainers()...)
		own, _ := r.sumOf(sidecar)
		if request == 0 || limit == 0 || !w.podSpec().get("resources", "requests", r.name).isMissingOrNull() {
			continue
		}
		before, after := math.Floor(100*float64(limit)/float64(request)), math.Floor(100*float64(limit+r.idle)/float64(request+own))
		if threshold := hpaTolerance * float64(target); before > threshold && after <= threshold {
			w.warn("uses at most %.0f %% of the %s that it requests with the sidecar, so %s with a target of %d %% would never add a pod: "+
				"give the HPA a metric of the type ContainerResource, or lower its target or %s", after, r.name, who, target, r.flagName("request"))
		}
	}
}

// hpaTargetUtilization returns the utilization of whole pods at which the spec of an HPA aims, or 0.
func (r sidecarResource) hpaTargetUtilization(spec *node) (percent int) {
	metrics := spec.get("metrics").list()
	if len(metrics) == 0 && r.name == "cpu" {
		return cmp.Or(spec.get("targetCPUUtilizationPercentage").int(), defaultHPAUtilization)
	}
	for _, m := range metrics {
		if m.get("resource", "name").String() == r.name {
			return m.get("resource", "target", "averageUtilization").int()
		}
	}
	return 0
}
