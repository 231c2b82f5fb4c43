package inject

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/contract"
	"github.com/weir-run/weir/internal/function"
)

const (
	keyFunction  = "weir/function"
	keyZero      = "weir/zero"
	keyService   = "weir/service"
	keyMin       = "weir/min"
	keyMax       = "weir/max"
	keyZeroAfter = "weir/zero-after"
	keyBusy      = "weir/busy-while-connected"

	// sleepSeconds is how long the application keeps serving after the sidecar has stopped being ready.
	sleepSeconds = 5
)

// add returns the workload with the sidecar, the hooks and the annotations.
func (w *workload) add() *node {
	if reason := w.unsuitable(); reason != "" {
		w.warn("is unchanged: %s", reason)
		return w.node
	}
	w.handled++
	old := w.node.get(containersPath...)
	containers, seconds := slices.Clone(old.items), w.hookSeconds()
	for i, c := range containers {
		switch {
		case !isSidecar(c):
			containers[i] = w.addHook(c, seconds)
		case w.Image != "":
			containers[i] = c.with(image(w.Image), "image")
		}
	}
	if !slices.ContainsFunc(containers, isSidecar) {
		containers = append(containers, w.sidecar(cmp.Or(w.Image, DefaultImage(w.Version))))
		w.record.Sidecar = true
	}
	result := w.node.with(old.withItems(containers), containersPath...).with(w.addAnnotations(), annotationsPath...)
	if spec, _, _ := function.Parse(sources(result)); !spec.ScaleToZero {
		w.warn("will not be scaled to zero, because of its own labels or annotations: set %s to \"true\"", keyZero)
	}
	return result
}

// unsuitable returns why the workload must not get the sidecar, or "".
func (w *workload) unsuitable() string {
	pod, src := w.pod(), sources(w.node)
	_, isFunction, _ := function.Parse(src)
	switch {
	case booleans[pod.get("hostNetwork").String()]:
		return "with hostNetwork, the sidecar would count all connections of the node"
	case needsWindows(pod):
		return "its pods run on Windows, and the sidecar needs Linux"
	case !isFunction && src.Key(keyFunction) != "":
		return src.Key(keyFunction) + " says that it is not a function"
	case src.TemplateLabels["app.kubernetes.io/name"] == "weir":
		return "it is weir itself"
	case slices.ContainsFunc(pod.get("initContainers").list(), isSidecar):
		return "it has an init container called " + contract.ObserverName
	}
	// Commands, probes and variables do not tell fwatchdog from the watchdogs of OpenFaaS. Only the image does.
	for _, c := range w.applications() {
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
			return e.get("key").String() == label && e.get("operator").String() == "In" && equal(e.get("values"), listOf(word(windows)))
		})
	}
	return pod.get("os", "name").String() == windows || pod.get("nodeSelector", label).String() == windows ||
		pod.get("nodeSelector", "beta."+label).String() == windows || len(terms) > 0 && !slices.ContainsFunc(terms, allowsOthers)
}

func hook(seconds int) *node { return mapOf("sleep", mapOf("seconds", integer(seconds))) }

// hookSeconds returns how long the hooks sleep. The API server rejects a sleep that is longer than the grace
// period, and the application needs some of that.
func (w *workload) hookSeconds() int {
	grace, set := w.pod().get("terminationGracePeriodSeconds").wholeNumber()
	if !set || grace >= 2*sleepSeconds {
		return sleepSeconds
	}
	w.warn("has a grace period of %d s, so requests may fail when a pod stops: "+
		"set terminationGracePeriodSeconds to at least %d before you inject", grace, 2*sleepSeconds)
	if grace <= sleepSeconds {
		return grace / 2
	}
	return sleepSeconds
}

// addHook returns a container of the application with a preStop hook.
func (w *workload) addHook(c *node, seconds int) *node {
	name, existing := c.get("name").String(), c.get("lifecycle", "preStop")
	if len(existing.entries()) > 0 {
		if _, ours := w.record.PreStop[name]; !ours && !sleepsFirst(existing) {
			w.warn("keeps the preStop hook of the container %.80q, which may let it stop while requests still arrive: "+
				"begin the hook with a sleep of %d seconds", name, sleepSeconds)
		}
		return c
	}
	if seconds == 0 {
		return c
	}
	w.record.PreStop[name] = seconds
	w.remember(name+".lifecycle", c.get("lifecycle"))
	w.remember(name+".preStop", existing)
	return c.with(hook(seconds), "lifecycle", "preStop")
}

var sleepCommand = regexp.MustCompile(`^(?:\S*sh -\w*c\s+)?(?:\S*/)?sleep (\d+)`)

// sleepsFirst reports whether a hook evidently waits long enough before it does anything else.
func sleepsFirst(preStop *node) bool {
	seconds, _ := preStop.get("sleep", "seconds").wholeNumber()
	var command []string
	for _, argument := range preStop.get("exec", "command").list() {
		command = append(command, argument.String())
	}
	if match := sleepCommand.FindStringSubmatch(strings.Join(command, " ")); match != nil {
		seconds, _ = strconv.Atoi(match[1])
	}
	return seconds >= sleepSeconds
}

// addAnnotations returns the annotations of the workload with those of weir and the record.
func (w *workload) addAnnotations() *node {
	annotations := w.node.get(annotationsPath...)
	set := func(key, value string) {
		old := annotations.get(key)
		if value == "" || old.String() == value {
			return
		}
		if ours, found := w.record.Annotations[key]; !found || ours != old.String() {
			w.remember(key, old)
		}
		w.record.Annotations[key] = value
		annotations = annotations.with(quoted(value), key)
	}
	// Later runs keep the defaults of the first, because weir has changed the replicas since.
	if !w.injected() {
		w.remember("annotations", annotations)
		w.setDefaults(set)
	}
	set(keyZeroAfter, w.ZeroAfter)
	set(keyBusy, w.BusyWhileConnected)
	return annotations.with(quoted(w.record.String()), keyRecord)
}

// setDefaults sets the annotations for which the user has not chosen a value.
func (w *workload) setDefaults(set func(key, value string)) {
	src := sources(w.node)
	if _, isFunction, _ := function.Parse(src); !isFunction {
		set(keyFunction, "true")
		src.Annotations[keyFunction] = "true"
	}
	spec, _, _ := function.Parse(src)
	// In SlimFaas, the minimum says whether a function is scaled to zero.
	if src.Key(keyZero) == "" && !strings.HasPrefix(src.Key(keyMin), "SlimFaas/") {
		set(keyZero, "true")
	}
	if src.Key(keyService) == "" {
		set(keyService, "auto")
	}
	replicas, _ := w.node.get("spec", "replicas").wholeNumber()
	replicas = min(replicas, function.MaxReplicas)
	if src.Key(keyMax) != "" {
		replicas = min(replicas, spec.Max)
	}
	if src.Key(keyMin) == "" && replicas > 1 {
		set(keyMin, strconv.Itoa(replicas))
	}
	if src.Key(keyMax) == "" && w.mayHoldData() {
		set(keyMax, strconv.Itoa(max(replicas, spec.Min, spec.AtStart, 1)))
	}
}

// mayHoldData reports whether more replicas could split the application's data.
func (w *workload) mayHoldData() bool {
	return w.kind == function.KindStatefulSet || w.node.get("spec", "strategy", "type").String() == "Recreate" ||
		slices.ContainsFunc(w.pod().get("volumes").list(), func(v *node) bool { return !v.get("persistentVolumeClaim").absent() }) ||
		!servesHTTP(w.applications())
}

var (
	httpPortName    = regexp.MustCompile(`(^|-)(https?|http2|h2c?|grpc|web)(-|$)`)
	metricsPortName = regexp.MustCompile(`metrics|prom|exporter|admin|health|monitor`)
	httpPorts       = []int{80, 443, 3000, 5000, 8000, 8080, 8443, 50051}
	// dataPorts are those of MySQL, PostgreSQL, Redis, Memcached, MongoDB, AMQP, Kafka, NATS, etcd and Elasticsearch.
	dataPorts = []int{3306, 5432, 6379, 11211, 27017, 5672, 9092, 4222, 2379, 9200}
)

// servesHTTP looks for signs of HTTP or gRPC. The exporter beside a database is none.
func servesHTTP(containers []*node) bool {
	found := false
	for _, c := range containers {
		ports := c.get("ports").list()
		onlyMetrics := len(ports) > 0
		for _, port := range ports {
			name := port.get("name").String()
			n, _ := port.get("containerPort").wholeNumber()
			if slices.Contains(dataPorts, n) {
				return false
			}
			if !metricsPortName.MatchString(name) {
				onlyMetrics = false
				found = found || httpPortName.MatchString(name) || slices.Contains(httpPorts, n)
			}
		}
		if onlyMetrics || strings.Contains(c.get("name").String()+c.get("image").String(), "exporter") {
			continue
		}
		for _, probe := range probes {
			found = found || !c.get(probe, "httpGet").absent() || !c.get(probe, "grpc").absent()
		}
	}
	return found
}
