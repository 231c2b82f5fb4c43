package manifest

import (
	"math"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apps "k8s.io/client-go/applyconfigurations/apps/v1"
	core "k8s.io/client-go/applyconfigurations/core/v1"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/spelling"
)

// The defaults of weir that differ from those of Kubernetes, or that manifests spell out.
const (
	defaultProbePath                   = "/_/health"
	probeTimeout, livenessPeriod       = 5, 10
	readinessPeriod, readinessFailures = 2, 1
)

// probeForStart makes a readiness probe of defaultProbePath wait for the handler. Otherwise a rollout would replace all good
// pods with a version that never starts. /_/ready does not fit: a backlog keeps new pods full, and would stall the rollout.
func probeForStart(probe *core.ProbeApplyConfiguration) {
	get := deref(probe).HTTPGet
	if get == nil || get.Path == nil { // somebody else has chosen the probe
		return
	}
	get.HTTPHeaders = slices.DeleteFunc(get.HTTPHeaders, func(h core.HTTPHeaderApplyConfiguration) bool { return deref(h.Name) == contract.HeaderProbe })
	if deref(get.Path) == defaultProbePath {
		get.WithHTTPHeaders(core.HTTPHeader().WithName(contract.HeaderProbe).WithValue(contract.ProbeStarted))
	}
}

// KeepProbeHeaders copies the headers of a live container's readiness probe into config, before UpdateDeployment. Kubernetes
// replaces that list as a whole, so weir's header would remove those that somebody has added.
func KeepProbeHeaders(config *apps.DeploymentApplyConfiguration, live *corev1.Container) {
	get := deref(containerOf(config, live.Name).ReadinessProbe).HTTPGet
	if get == nil || get.Path == nil {
		return
	}
	get.HTTPHeaders = nil
	for _, h := range deref(deref(live.ReadinessProbe).HTTPGet).HTTPHeaders {
		get.WithHTTPHeaders(core.HTTPHeader().WithName(h.Name).WithValue(h.Value))
	}
}

// probeAnnotation is an annotation of OpenFaaS that sets a number of a probe.
type probeAnnotation struct {
	key      string
	field    **int32
	least    int32
	seconds  bool  // it may also be a duration
	fallback int32 // without the annotation; 0 leaves it to Kubernetes
}

// probeAnnotations returns the annotations with the fields of c that they set. If two set the same
// field, the later one has precedence.
func probeAnnotations(c *core.ContainerApplyConfiguration) []probeAnnotation {
	live, ready := c.LivenessProbe, c.ReadinessProbe
	// A probe that somebody has removed stays removed.
	if live == nil {
		live = core.Probe()
	}
	if ready == nil {
		ready = core.Probe()
	}
	return []probeAnnotation{
		{"com.openfaas.health.http.initialDelay", &live.InitialDelaySeconds, 0, true, 0},
		{"com.openfaas.health.http.initialDelaySeconds", &live.InitialDelaySeconds, 0, true, 0},
		{"com.openfaas.health.http.periodSeconds", &live.PeriodSeconds, 1, true, livenessPeriod},
		{"com.openfaas.health.http.timeoutSeconds", &live.TimeoutSeconds, 1, true, probeTimeout},
		{"com.openfaas.health.http.failureThreshold", &live.FailureThreshold, 1, false, 0},
		{"com.openfaas.ready.http.initialDelay", &ready.InitialDelaySeconds, 0, true, 0},
		{"com.openfaas.ready.http.initialDelaySeconds", &ready.InitialDelaySeconds, 0, true, 0},
		{"com.openfaas.ready.http.periodSeconds", &ready.PeriodSeconds, 1, true, readinessPeriod},
		{"com.openfaas.ready.http.timeoutSeconds", &ready.TimeoutSeconds, 1, true, probeTimeout},
		{"com.openfaas.ready.http.successThreshold", &ready.SuccessThreshold, 1, false, 0},
		{"com.openfaas.ready.http.failureThreshold", &ready.FailureThreshold, 1, false, readinessFailures},
	}
}

// parse rounds a duration up to whole seconds.
func (n probeAnnotation) parse(text string) (number int32, ok bool) {
	parsed, err := strconv.ParseInt(strings.TrimSpace(text), 10, 32)
	if d, isDuration := spelling.ParseDuration(text); n.seconds && isDuration && d >= 0 {
		parsed, err = int64(math.Ceil(d.Seconds())), nil
	}
	return int32(parsed), err == nil && parsed >= int64(n.least) && parsed <= math.MaxInt32
}

// applyProbeAnnotations sets what the annotations ask for, and resets what only the last ones asked for.
func applyProbeAnnotations(c *core.ContainerApplyConfiguration, annotations, last map[string]string) {
	all := probeAnnotations(c)
	for _, n := range all {
		if last[n.key] == "" {
			continue
		}
		*n.field = nil
		if n.fallback != 0 {
			*n.field = &n.fallback
		}
	}
	for _, n := range all {
		if number, ok := n.parse(annotations[n.key]); ok {
			*n.field = &number
		}
	}
}

func (p *fieldErrors) checkProbeAnnotations(annotations map[string]string) {
	for _, n := range probeAnnotations(core.Container()) {
		text := annotations[n.key]
		if _, ok := n.parse(text); ok || text == "" {
			continue
		}
		expected := "expected a whole number of at least " + strconv.Itoa(int(n.least))
		if n.seconds {
			expected += ", or a duration such as 30s"
		}
		p.add(fieldPath("annotations", n.key), "annotation "+n.key, text, expected)
	}
}
