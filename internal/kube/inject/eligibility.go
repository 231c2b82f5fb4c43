package inject

import (
	"regexp"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// Whether a workload gets the sidecar, and what its user must know. Nothing here changes a manifest.

// maxHarmlessProbeDelay is the longest delay of a probe, in seconds, that is not worth a warning. A pod needs about
// as long to start, and the default timeouts of common clients begin at 5 s.
const maxHarmlessProbeDelay = 2

// sandboxRuntimePattern matches the usual names of runtime classes whose pods have a kernel of their own.
var sandboxRuntimePattern = regexp.MustCompile(`kata|gvisor|runsc|firecracker|sandbox`)

// partialObjectReason returns why the object is only a part of a workload, or "".
func (w *workload) partialObjectReason() string {
	switch {
	case hasKey(w.node, "$patch"):
		return "it has the key $patch"
	case w.node.get("spec", "selector").isMissingOrNull():
		return "it has no spec.selector"
	case w.node.get(containersPath...).isMissingOrNull() ||
		slices.ContainsFunc(w.appContainers(), func(c *node) bool { return c.kind == kindMapping && c.get("image").isMissingOrNull() }):
		return "it lacks the image of a container"
	}
	return ""
}

func hasKey(n *node, key string) bool {
	return slices.ContainsFunc(n.fields, func(f field) bool { return f.name == key || hasKey(f.value, key) }) ||
		slices.ContainsFunc(n.items, func(item *node) bool { return hasKey(item, key) })
}

// whyIneligible returns why the workload must not get the sidecar, or "".
func (w *workload) whyIneligible() string {
	pod, src := w.podSpec(), labelsAndAnnotations(w.node)
	_, isFunction, _ := function.Parse(src)
	switch {
	case yamlBooleans[pod.get("hostNetwork").String()]:
		return "with hostNetwork, the sidecar would count all connections of the node"
	case needsWindows(pod):
		return "its pods run on Windows, and the sidecar needs Linux"
	case !isFunction && src.EffectiveKey(keyFunction) != "":
		return src.EffectiveKey(keyFunction) + " says that it is not a function"
	case src.TemplateLabels["app.kubernetes.io/name"] == "weir":
		return "it is weir itself"
	case slices.ContainsFunc(pod.get("initContainers").list(), isSidecar):
		return "it has an init container called " + contract.ObserverName
	}
	// Commands, probes and variables do not tell fwatchdog from the watchdogs of OpenFaaS. Only the image does.
	for _, c := range w.appContainers() {
		if name := c.get("image").String() + ":"; strings.HasPrefix(name, imageRepository+":") || strings.HasPrefix(name, imageRepository+"@") {
			return "it runs fwatchdog, which counts its requests"
		}
	}
	return ""
}

func needsWindows(pod *node) bool {
	const label, windows = "kubernetes.io/os", "windows"
	terms := pod.get("affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution", "nodeSelectorTerms").list()
	allowsOthers := func(term *node) bool {
		return !slices.ContainsFunc(term.get("matchExpressions").list(), func(e *node) bool {
			return e.get("key").String() == label && e.get("operator").String() == "In" && equal(e.get("values"), listOf(plainStringNode(windows)))
		})
	}
	return pod.get("os", "name").String() == windows || pod.get("nodeSelector", label).String() == windows ||
		pod.get("nodeSelector", "beta."+label).String() == windows || len(terms) > 0 && !slices.ContainsFunc(terms, allowsOthers)
}

// scaleToZeroRisk returns what scaling to zero would do to the workload, and why, or "".
func (w *workload) scaleToZeroRisk() (why string) {
	// The update that adds the sidecar deletes the pods too, so no setting avoids this.
	if reason := w.whyDataIsLost(); reason != "" {
		return "it would lose its data with its pods, because " + reason
	}
	src := labelsAndAnnotations(w.node)
	src.Annotations[keyFunction] = "true"
	spec := specOf(src)
	staysAwake := src.EffectiveKey(keyScaleToZero) != "" && !spec.ScaleToZero
	if staysAwake || spec.GatewayOnly || spec.Schedule != nil {
		return ""
	}
	return w.whyMayNotWake()
}

// isRiskAccepted reports whether the workload gets the sidecar despite its scaleToZeroRisk. A warning is no protection,
// because Helm hides it.
func (w *workload) isRiskAccepted() bool {
	switch {
	case len(w.Only) > 0, w.injected():
		return true
	case w.whyDataIsLost() != "":
		return false
	case labelsAndAnnotations(w.node).EffectiveKey(keyScaleToZero) != "":
		return true
	}
	// The input may only lack its Service. If there is none in the cluster either, weir keeps it running.
	return len(w.workloads) == 1 && w.whyLooksLikeController() == ""
}

// warnOfRisks warns of what endangers a workload that has the sidecar.
func (w *workload) warnOfRisks() {
	src := labelsAndAnnotations(w.node)
	if spec, _, _ := function.Parse(src); !spec.ScaleToZero {
		w.warn("will not be scaled to zero, because of its own labels or annotations: set %s to \"true\"", keyScaleToZero)
	} else {
		w.stopping = append(w.stopping, w.name)
		if gap := w.serviceBlocker(spec.Service); gap != "" {
			w.warn("will not be scaled to zero, because %.2000s", gap)
		}
		w.warnOfProbeDelay()
		if w.hasLongLivedConnections() && src.EffectiveKey(keyBusyWhileConnected) == "" {
			w.warn("may be stopped under the idle connections of its clients: add --busy-while-connected")
		}
	}
	// An object from a cluster always has the field.
	if !w.node.get("spec", "replicas").isMissingOrNull() && w.node.get("metadata", "resourceVersion").isMissingOrNull() {
		w.withReplicas = append(w.withReplicas, w.name)
	}
	if class := w.podSpec().get("runtimeClassName").String(); sandboxRuntimePattern.MatchString(class) {
		w.warn("has the runtimeClassName %.80q: in such a sandbox the sidecar may see no connections, and then weir keeps the pods running", class)
	}
	sidecar := filter(w.node.get(containersPath...).list(), isSidecar)[0]
	w.warnOfNetworkPolicies(sidecar)
	w.warnOfLimitRanges(sidecar)
	w.warnOfHPAUtilization(sidecar)
}

// warnOfProbeDelay warns of the longest delay among the probes for which weir waits for the kubelet. It makes
// the others itself, without their delay.
func (w *workload) warnOfProbeDelay() {
	longest, container, kind := maxHarmlessProbeDelay, "", ""
	for _, c := range w.longRunningContainers() {
		for _, name := range []string{"startupProbe", "readinessProbe"} {
			probe := c.get(name)
			byWeir := !probe.get("httpGet").isMissingOrNull() && probe.get("httpGet", "host").String() == "" &&
				probe.get("successThreshold").int() <= 1 && len(w.podSpec().get("readinessGates").list()) == 0
			if delay := probe.get("initialDelaySeconds").int(); delay > longest && !byWeir {
				longest, container, kind = delay, c.get("name").String(), name
			}
		}
	}
	if kind != "" {
		w.warn("needs at least %d s for each wake-up, so the first caller may time out: remove initialDelaySeconds from the %s of the container %.80q, "+
			"and give it a short periodSeconds with enough failureThreshold for a slow start", longest, kind, container)
	}
}

// warnOfNetworkPolicies warns if NetworkPolicies isolate the pods, and none lets weir read the sidecar.
func (w *workload) warnOfNetworkPolicies(sidecar *node) {
	ports := filterByName(sidecar.get("ports").list(), contract.ObserverName)
	policies := filter(w.relatedObjects("NetworkPolicy", labelIndexTerms(w.podLabels())...), func(p *node) bool {
		types := p.get("spec", "policyTypes").strings()
		return strings.HasPrefix(p.get("apiVersion").String()+"networking.k8s.io/", "networking.k8s.io/") &&
			selectorMatches(p.get("spec", "podSelector"), w.podLabels()) && (len(types) == 0 || slices.Contains(types, "Ingress"))
	})
	if len(policies) == 0 || len(ports) == 0 {
		return
	}
	port := ports[0].get("containerPort").int()
	hasPort := func(p *node) bool {
		first := p.get("port")
		return isTCP(p) && (first.isMissingOrNull() || first.String() == contract.ObserverName || first.int() == port || first.int() < port && port <= p.get("endPort").int())
	}
	// Of weir, only this label is known, and neither its namespace nor its addresses.
	mayBeWeir := func(peer *node) bool {
		pods := peer.get("podSelector")
		return selectorMatches(pods, mapOf("app.kubernetes.io/name", plainStringNode("weir"))) || strings.Contains(renderStyle{}.renderInline(pods), "weir")
	}
	allows := func(list *node, match func(*node) bool) bool {
		return len(list.list()) == 0 || slices.ContainsFunc(list.items, match)
	}
	for _, p := range policies {
		for _, rule := range p.get("spec", "ingress").list() {
			if allows(rule.get("ports"), hasPort) && allows(rule.get("from"), mayBeWeir) {
				return
			}
		}
	}
	w.warn("will not be scaled to zero, because the NetworkPolicy %.253q keeps weir from its sidecar: "+
		"allow ingress from weir's pods to the TCP port %d, and to those of the application", nameOf(policies[0]), port)
}
