package kube

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unique"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/manifest"
)

const (
	// deletionCostKey is the annotation that orders the pods of a ReplicaSet when
	// it scales down: pods with a lower cost are deleted first.
	deletionCostKey = corev1.PodDeletionCost
	// defaultContainerKey is the annotation that names the main container of a
	// pod, as for kubectl.
	defaultContainerKey = "kubectl.kubernetes.io/default-container"

	defaultPort        = 8080
	defaultMetricsPort = 8081
)

// workloadKey identifies a workload within its namespace.
type workloadKey struct{ kind, name string }

// objectRef identifies the object of an Event.
type objectRef struct {
	workloadKey
	namespace string
	uid       types.UID
}

// parsedObject is a Deployment or StatefulSet as read from the API server.
type parsedObject struct {
	ref      objectRef
	target   target    // zero if the object is being deleted
	workload *workload // nil if the object is not a function
	template podTemplate
	invalid  []function.InvalidSetting
}

// workload is a Deployment or StatefulSet that is a function.
type workload struct {
	target
	created time.Time
	// rule is that of details, with the ports of the Services.
	rule *portRule
	// details is never modified, only replaced, because published functions share it.
	details *details

	// replicasWriter is only valid in a workload that was just read.
	replicasWriter replicasWriter
	setBacks       setBacks

	// creation is why pods cannot be created.
	creation obstacle
	// rollsOut: its last rollout is incomplete. called is record.Called.
	rollsOut, called bool
	pods             []*pod // by name
	// pendingWrite is the state after a change of replicas, usually weir's own, that the watch has not
	// reported yet, or nil.
	pendingWrite *target
	// published is the function as last put into the Fleet, or nil;
	// publishedDetails are the details that it was made of.
	published        *function.Function
	publishedDetails *details
	// hidden: a Deployment of the same name is served instead.
	hidden bool
	// services are the ports for the function's own Services.
	services serviceResult
	// notedReadyAtZero is the state that the EndpointSlices were last compared for.
	notedReadyAtZero readyAtZero
	// zeroHPA is the name of an HPA that scales it to zero, or "".
	zeroHPA string
	// loggedNotices were logged, sentNotices were sent as Events.
	loggedNotices, sentNotices []notice
	// startNotice is the notice about pods that do not start, and startStage what failed.
	startNotice notice
	startStage  string
}

// details change only when a user edits the object.
type details struct {
	spec    function.Spec
	invalid []function.InvalidSetting
	info    function.Info
	// podLabels and containers are those of the pod template. rule has no targets.
	podLabels  labelSet
	containers containers
	rule       portRule
	// deletionCost is the one in the pod template.
	deletionCost string
	// graceWarning is the text of the notice GraceTooShort, if it applies to a
	// fwatchdog with these settings.
	graceWarning string
	// probeWarning is the text of the notice ProbeTooSlow, if it applies to a fwatchdog behind its own
	// Service.
	probeWarning string
	// observed: the template has an observer. preStopWarning is the text of the notice NoPreStopHook.
	observed       bool
	preStopWarning string
	metricsPort    int // see metricsPortOf
	deletesClaims  bool
	// sleepWarning and drainWarning are texts of the notice WriterStopsLate. The second applies to a fwatchdog.
	sleepWarning, drainWarning string
}

func readDeployment(d *appsv1.Deployment) parsedObject {
	parsed := readWorkload(&d.ObjectMeta, d.Spec.Replicas, d.Spec.Selector, &d.Spec.Template, target{
		kind: deployments, seen: d.Status.ObservedGeneration >= d.Generation, oneWriter: d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType,
	})
	if w := parsed.workload; w != nil {
		w.creation, w.rollsOut = creationObstacle(d), deploymentRollsOut(d, w.replicas)
	}
	return parsed
}

func readStatefulSet(s *appsv1.StatefulSet) parsedObject {
	parsed := readWorkload(&s.ObjectMeta, s.Spec.Replicas, s.Spec.Selector, &s.Spec.Template, target{
		kind: statefulSets, seen: s.Status.ObservedGeneration >= s.Generation,
	})
	if w := parsed.workload; w != nil {
		w.rollsOut, w.details.deletesClaims = statefulSetRollsOut(s, w.replicas), deletesClaims(s)
	}
	return parsed
}

// readWorkload reads what both kinds have in common. t has the fields that depend on the kind.
func readWorkload(meta *metav1.ObjectMeta, replicas *int32, labelSelector *metav1.LabelSelector, template *corev1.PodTemplateSpec, t target) parsedObject {
	parsed := parsedObject{ref: objectRef{workloadKey{t.kind, meta.Name}, meta.Namespace, meta.UID}}
	selector, err := metav1.LabelSelectorAsSelector(labelSelector)
	if meta.DeletionTimestamp != nil || err != nil { // the API server accepts no invalid selector
		return parsed
	}
	t.ref, t.uid, t.version, t.generation = function.Ref{Name: meta.Name, Namespace: meta.Namespace}, meta.UID, meta.ResourceVersion, meta.Generation
	t.selector, t.oneWriter, t.replicas = selector, t.oneWriter || writesSharedVolume(&template.Spec), 1
	if replicas != nil {
		t.replicas = int(*replicas)
	}
	parsed.target = t
	spec, marked, invalid := function.Parse(function.Sources{
		Kind: t.kind, Namespace: meta.Namespace, Name: meta.Name,
		Annotations: meta.Annotations, Labels: meta.Labels,
		TemplateAnnotations: template.Annotations, TemplateLabels: template.Labels,
	})
	parsed.invalid, parsed.template = invalid, templateOf(template, &spec)
	if !marked {
		return parsed
	}
	w := &workload{
		target: t, created: meta.CreationTimestamp.Time,
		details: &details{
			spec: spec, invalid: invalid, info: infoOf(meta, template),
			deletionCost: template.Annotations[deletionCostKey], graceWarning: graceWarning(template),
			observed: observerPort(&template.Spec) != 0, metricsPort: metricsPortOf(template, &spec),
		},
	}
	if t.oneWriter { // it must stop at once, even if that refuses connections
		w.details.sleepWarning, w.details.drainWarning = sleepWarning(&template.Spec), drainWarning(template)
	} else {
		w.details.preStopWarning, w.details.probeWarning = preStopWarning(template), probeWarning(template)
	}
	w.details.podLabels = labelSetOf(template.Labels)
	slices.SortFunc(w.details.podLabels, func(a, b label) int { return cmp.Compare(a.key.Value(), b.key.Value()) })
	w.details.containers = containersOf(template.Annotations, template.Spec.Containers, template.Spec.InitContainers)
	w.details.rule = portRuleOf(meta.Name, template, w.details)
	w.rule = &w.details.rule
	w.replicasWriter = replicasWriterOf(meta)
	parsed.workload = w
	return parsed
}

// update applies the new state of the object. It returns whether the selector has changed.
func (w *workload) update(latest *workload) (selectorChanged bool) {
	selectorChanged = w.selector.String() != latest.selector.String()
	w.target, w.creation, w.rollsOut = latest.target, latest.creation, latest.rollsOut
	if w.pendingWrite != nil && !isNewer(w.pendingWrite.version, w.version) {
		w.pendingWrite = nil
	}
	if !reflect.DeepEqual(w.details, latest.details) {
		w.details = latest.details
	}
	return selectorChanged
}

// function returns the function to publish.
func (w *workload) function(hasHPA bool) *function.Function {
	fn := &function.Function{
		Ref: w.ref, Kind: w.kind, Spec: w.details.spec, InvalidSettings: w.details.invalid,
		Replicas: w.replicas, Version: versionOf(w.uid, w.generation), ExternallyScaled: hasHPA,
		Created: w.created, Info: w.details.info, Reason: w.creation.reason, Message: w.creation.message,
		ServicePorts: w.services.ports, Observed: w.details.observed, AwaitedPod: w.awaitedPod(),
		Exclusive: w.oneWriter || w.kind == statefulSets,
	}
	if len(w.pods) > 0 {
		fn.Pods = make([]function.Pod, len(w.pods))
		for i, p := range w.pods {
			if p.rule != w.rule {
				p.choose(w.rule)
			}
			fn.Pods[i] = p.withAddresses(&w.details.spec)
		}
		w.markSilentNodes(fn.Pods, time.Now())
	}
	return fn
}

// sameState compares two functions that have the same details.
func sameState(a, b *function.Function) bool {
	return a.Replicas == b.Replicas && a.Version == b.Version && a.ExternallyScaled == b.ExternallyScaled && a.KeepReason == b.KeepReason &&
		a.AwaitedPod == b.AwaitedPod && a.Reason == b.Reason && a.Message == b.Message && slices.Equal(a.Pods, b.Pods) && slices.Equal(a.ServicePorts, b.ServicePorts)
}

// versionOf returns a version of the object's spec. The resource version would
// change with every pod that starts.
func versionOf(uid types.UID, generation int64) string {
	return string(uid) + "/" + strconv.FormatInt(generation, 10)
}

// hpaTarget returns the workload that an HPA scales.
func hpaTarget(h *autoscalingv2.HorizontalPodAutoscaler) workloadKey {
	if h.DeletionTimestamp != nil {
		return workloadKey{}
	}
	return workloadKey{h.Spec.ScaleTargetRef.Kind, h.Spec.ScaleTargetRef.Name}
}

// hiddenAnnotations are not shown in the API. Tools write them, and some are long.
var hiddenAnnotations = map[string]bool{
	corev1.LastAppliedConfigAnnotation:  true,
	"deployment.kubernetes.io/revision": true,
	restartKey:                          true,
}

func infoOf(meta *metav1.ObjectMeta, template *corev1.PodTemplateSpec) function.Info {
	info := function.Info{
		Labels:      mergeMetadata(meta.Labels, template.Labels),
		Annotations: mergeMetadata(meta.Annotations, template.Annotations),
		Secrets:     secrets(&template.Spec),
	}
	for _, key := range slices.Sorted(maps.Keys(template.Spec.NodeSelector)) {
		info.Constraints = append(info.Constraints, key+"="+template.Spec.NodeSelector[key])
	}
	i := functionContainer(template.Annotations, template.Spec.Containers)
	if i < 0 {
		return info
	}
	c := &template.Spec.Containers[i]
	info.Image = c.Image
	for _, env := range c.Env {
		switch {
		case env.Name == "fprocess":
			info.EnvProcess = env.Value
		case env.Name == manifest.NameVariable, env.Name == manifest.NamespaceVariable: // not set by the user
		case env.Name == manifest.DiskSizeVariable && env.Value == manifest.DiskSize: // neither
		case env.ValueFrom == nil:
			if info.EnvVars == nil {
				info.EnvVars = map[string]string{}
			}
			info.EnvVars[env.Name] = env.Value
		}
	}
	info.Limits, info.Requests = resources(c.Resources.Limits), resources(c.Resources.Requests)
	info.ReadOnly = c.SecurityContext != nil && c.SecurityContext.ReadOnlyRootFilesystem != nil && *c.SecurityContext.ReadOnlyRootFilesystem
	manifest.AsRequested(&info, &template.Spec, c)
	return info
}

// mergeMetadata merges labels or annotations. Those of the object have precedence over those of
// the template.
func mergeMetadata(object, template map[string]string) map[string]string {
	if len(object)+len(template) == 0 {
		return nil
	}
	all := make(map[string]string, max(len(object), len(template)))
	for _, from := range []map[string]string{template, object} {
		for key, value := range from {
			if !hiddenAnnotations[key] {
				all[key] = value
			}
		}
	}
	return all
}

func secrets(pod *corev1.PodSpec) []string {
	var names []string
	for _, v := range pod.Volumes {
		if v.Secret != nil {
			names = append(names, v.Secret.SecretName)
		}
		if v.Projected == nil {
			continue
		}
		for _, source := range v.Projected.Sources {
			if source.Secret != nil {
				names = append(names, source.Secret.Name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func resources(list corev1.ResourceList) *function.Resources {
	var r function.Resources
	if q, ok := list[corev1.ResourceMemory]; ok {
		r.Memory = q.String()
	}
	if q, ok := list[corev1.ResourceCPU]; ok {
		r.CPU = q.String()
	}
	if r == (function.Resources{}) {
		return nil
	}
	return &r
}

// endpointDelay is how long the nodes need to notice that a pod is no longer ready.
const endpointDelay = 2 * time.Second

// variables returns the environment of a container. A value that comes from elsewhere, such as a
// ConfigMap, is the reference $(NAME), which is no valid number or duration.
func variables(c *corev1.Container) map[string]string {
	env := make(map[string]string, len(c.Env))
	for _, e := range c.Env {
		env[e.Name] = e.Value
		if e.ValueFrom != nil {
			env[e.Name] = "$(" + e.Name + ")"
		}
	}
	return env
}

// drainOf returns the function's container, and how long a fwatchdog in it takes to stop, or nil if that is not known.
func drainOf(template *corev1.PodTemplateSpec) (*corev1.Container, *manifest.Drain) {
	i := functionContainer(template.Annotations, template.Spec.Containers)
	if i < 0 {
		return nil, nil
	}
	c := &template.Spec.Containers[i]
	return c, manifest.DrainOf(variables(c))
}

// graceWarning returns a text if a fwatchdog with these settings may drain for
// longer than the pod's terminationGracePeriodSeconds.
func graceWarning(template *corev1.PodTemplateSpec) string {
	_, drain := drainOf(template)
	grace := corev1.DefaultTerminationGracePeriodSeconds * time.Second
	if seconds := template.Spec.TerminationGracePeriodSeconds; seconds != nil {
		grace = time.Duration(*seconds) * time.Second
	}
	if drain == nil || drain.Total() <= grace {
		return ""
	}
	return fmt.Sprintf("terminationGracePeriodSeconds is %v, but fwatchdog may drain for %v: healthcheck_interval %v + shutdown_timeout %v + kill_grace %v. "+
		"Requests that take longer than the grace period are aborted. Increase the grace period or decrease these settings.",
		grace, drain.Total(), drain.Interval, drain.Shutdown, drain.KillGrace)
}

// probeWarning returns a text if a stopping fwatchdog may close its port before its readiness probe has
// failed. Connections to the Service that arrive in between are refused. It returns "" if a setting is
// not known.
func probeWarning(template *corev1.PodTemplateSpec) string {
	c, drain := drainOf(template)
	if drain == nil {
		return ""
	}
	const advice = "Requests to the Service may fail when the function is scaled to zero. Use a probe of /_/ready with periodSeconds: 2 and failureThreshold: 1."
	probe := c.ReadinessProbe
	if probe == nil {
		return "The container has no readinessProbe. " + advice
	}
	delay := time.Duration(cmp.Or(probe.PeriodSeconds, 10)*cmp.Or(probe.FailureThreshold, 3)) * time.Second
	if delay+endpointDelay > drain.Interval {
		return fmt.Sprintf("The readinessProbe needs up to %v to fail (periodSeconds × failureThreshold), and Kubernetes %v to apply this, but fwatchdog accepts connections for only %v while it stops (healthcheck_interval). %s", delay, endpointDelay, drain.Interval, advice)
	}
	return ""
}

// label is one label. Labels repeat in every pod of a function, so each string is
// stored once.
type label struct{ key, value unique.Handle[string] }

// labelSet implements labels.Labels.
type labelSet []label

func labelSetOf(set map[string]string) labelSet {
	all := make(labelSet, 0, len(set))
	for key, value := range set {
		all = append(all, label{unique.Make(key), unique.Make(value)})
	}
	return all
}

func (s labelSet) Lookup(key string) (string, bool) {
	for _, l := range s {
		if l.key.Value() == key {
			return l.value.Value(), true
		}
	}
	return "", false
}

func (s labelSet) Has(key string) bool { _, has := s.Lookup(key); return has }

func (s labelSet) Get(key string) string { value, _ := s.Lookup(key); return value }

// pod contains the parts of a live pod that the view needs.
type pod struct {
	uid      types.UID
	labels   labelSet
	owner    workloadKey // kind and name of the controller, or empty
	workload *workload   // nil if it belongs to none

	ip   string
	port int    // unless the function's settings have another
	cost string // the deletion cost
	// failure is why one of the containers does not run. rule is the one that port and container follow from.
	containers containers
	failure    obstacle
	rule       *portRule
	// container is the name of the function's container.
	container unique.Handle[string]
	// scheduled: it has a node.
	scheduled   bool
	hostNetwork bool
	// loadBalanced: see hasLoadBalancerGate.
	loadBalanced bool
	silence      silence
	wasReady     bool // see countCrashes
	// info contains the addresses for ports. withAddresses updates both.
	info  function.Pod
	ports [2]int
}

func readPod(p *corev1.Pod) (namespace string, parsed *pod) {
	parsed = &pod{
		uid: p.UID, labels: labelSetOf(p.Labels), ip: strings.Clone(p.Status.PodIP),
		port: defaultPort, cost: p.Annotations[deletionCostKey], container: unique.Make(""), scheduled: p.Spec.NodeName != "",
		info: function.Pod{
			Name: p.Name, UID: string(p.UID), Created: p.CreationTimestamp.Time, Stopping: p.DeletionTimestamp != nil,
		},
	}
	parsed.owner, parsed.hostNetwork, parsed.loadBalanced = controllerOf(p), p.Spec.HostNetwork, hasLoadBalancerGate(p)
	parsed.silence = silenceOf(p)
	if grace := p.Spec.TerminationGracePeriodSeconds; grace != nil {
		parsed.info.GracePeriod = time.Duration(min(*grace, math.MaxInt32)) * time.Second
	}
	parsed.info.PreStop, parsed.info.MayStopEarly = terminationOf(&p.Spec)
	parsed.info.Pending = p.Status.Phase == corev1.PodPending
	parsed.info.Ready, parsed.info.Checks, parsed.info.Observer = isReady(p), pendingChecks(p), observerOf(p)
	parsed.containers = containersOf(p.Annotations, p.Spec.Containers, p.Spec.InitContainers)
	parsed.failure = parsed.containers.readStates(&p.Status)
	parsed.choose(noRule)
	return p.Namespace, parsed
}

func isReady(p *corev1.Pod) bool { return hasCondition(p, corev1.PodReady) }

func hasCondition(p *corev1.Pod, condition corev1.PodConditionType) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == condition && c.Status == corev1.ConditionTrue
	})
}

// maxInflight reads max_inflight as of-watchdog does. It returns 0 if there is no limit, or if
// the value comes from a ConfigMap or Secret.
func maxInflight(env []corev1.EnvVar) (limit int) {
	for _, e := range env {
		if e.Name == "max_inflight" {
			limit, _ = strconv.Atoi(e.Value)
		}
	}
	return max(0, limit)
}

// choose sets the port and container, and all that follows from them.
func (p *pod) choose(r *portRule) {
	p.rule, p.port = r, p.containers.port(r)
	i := p.containers.application(r, p.port)
	if i < 0 {
		return
	}
	c := &p.containers[i]
	p.container, p.info.MaxInflight = c.name, c.maxInflight
	p.setObserverPorts()
	restarts := c.restarts
	p.info.Failure = c.failure
	// A sidecar may receive the requests first.
	if j := slices.IndexFunc(p.containers, func(c podContainer) bool { return c.listensOn(p.port) }); j >= 0 && j != i {
		p.info.MaxInflight = cmp.Or(p.containers[j].maxInflight, c.maxInflight)
		restarts += p.containers[j].restarts
		p.info.Failure = cmp.Or(c.failure, p.containers[j].failure)
	}
	p.info.Failure = cmp.Or(p.info.Failure, p.containers.sidecarFailure(c))
	p.info.UID = string(p.uid)
	if restarts > 0 {
		p.info.UID += "/" + strconv.Itoa(restarts)
	}
	why := c.why
	if why.isNormal() && p.failure.reason != "" && !p.info.Ready {
		why = p.failure
	}
	p.info.Reason, p.info.Message, p.info.LastExit = why.reason, why.message, c.lastExit
}

// withAddresses returns the pod with the addresses that follow from the settings
// of its function.
func (p *pod) withAddresses(spec *function.Spec) function.Pod {
	if ports := [2]int{cmp.Or(spec.Port, p.port), cmp.Or(spec.MetricsPort, defaultMetricsPort)}; p.ip != "" && p.ports != ports {
		p.ports = ports
		p.info.Addr = net.JoinHostPort(p.ip, strconv.Itoa(ports[0]))
		p.info.MetricsAddr = net.JoinHostPort(p.ip, strconv.Itoa(ports[1]))
	}
	return p.info
}
