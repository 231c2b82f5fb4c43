package kube

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/deploy"
	"github.com/weir-run/weir/internal/kube/manifest"
	"github.com/weir-run/weir/internal/kube/pods"
	"github.com/weir-run/weir/internal/kube/services"
)

// deletionCostKey is the annotation that orders the pods of a ReplicaSet when
// it scales down: pods with a lower cost are deleted first.
const deletionCostKey = corev1.PodDeletionCost

// workloadKey identifies a workload within its namespace.
type workloadKey struct{ kind, name string }

func keyOf(ref client.ObjectRef) workloadKey { return workloadKey{ref.Kind, ref.Name} }

// parsedObject is a Deployment or StatefulSet as read from the API server.
type parsedObject struct {
	ref      client.ObjectRef
	target   scaleTarget // zero if the object is being deleted
	workload *workload   // nil if the object is not a function
	template services.PodTemplate
	invalid  []function.InvalidSetting
}

// workload is a Deployment or StatefulSet that is a function.
type workload struct {
	scaleTarget
	created time.Time
	// rule is that of config, with the ports of the Services.
	rule *pods.PortSelectionRule
	// config is never modified, only replaced, because published functions share it.
	config *workloadConfig

	// dataBlocker is the result of podDataBlocker, if that applies.
	dataBlocker function.ScaleToZeroBlocker
	// lastReplicas is the last number of replicas above zero that this instance has seen, or 0.
	lastReplicas int
	// replicasWriter is only valid in a workload that was just read.
	replicasWriter replicasWriter
	drift          replicaDrift
	keys           keyHistory

	// creationFailure is why pods cannot be created.
	creationFailure pods.WaitingReason
	// newRevision identifies the pod template while it replaces an earlier one, and is otherwise "".
	newRevision string
	// updateRevision identifies the pod template of a StatefulSet.
	updateRevision string
	// revision is that of a Deployment's present template. untriedRevision is the same if this instance has seen it deployed, but no pod of it ready.
	revision, untriedRevision string
	// rollingUpdate is nil unless that is the strategy of a Deployment.
	rollingUpdate *appsv1.RollingUpdateDeployment
	paused        bool
	// progressDeadline is how long a new pod may take to become ready.
	progressDeadline time.Duration
	// hasOldPods: some pods have an earlier template.
	hasOldPods bool
	// wasCalled is scaleRecord.Called.
	rollingOut, wasCalled bool
	pods                  []*pod // by name
	// pendingWrite is the state after a change of replicas, usually weir's own, that the watch has not
	// reported yet, or nil.
	pendingWrite *scaleTarget
	// published is the function as last put into the Fleet, or nil;
	// publishedConfig is the config that it was made of.
	published       *function.Function
	publishedConfig *workloadConfig
	// hidden: a Deployment of the same name is served instead.
	hidden bool
	// services are the ports for the function's own Services.
	services services.Result
	// notedReadyAtZero is the state that the EndpointSlices were last compared for.
	notedReadyAtZero services.ReadyAtZero
	// zeroHPA is the name of an HPA that scales it to zero, or "".
	zeroHPA string
	// loggedWarnings were logged, sentWarnings were sent as Events.
	loggedWarnings, sentWarnings []warning
	// startWarning is the warning about pods that do not start, and startStage what failed.
	startWarning warning
	startStage   string
}

// workloadConfig changes only when a user edits the object.
type workloadConfig struct {
	spec    function.Spec
	invalid []function.InvalidSetting
	info    function.OpenFaaSInfo
	// podLabels and containers are those of the pod template. rule has no targets.
	podLabels  labelSet
	containers pods.Containers
	rule       pods.PortSelectionRule
	// deletionCost is the one in the pod template.
	deletionCost string
	// graceWarning is the text of the warning GraceTooShort, if it applies to a
	// fwatchdog with these settings.
	graceWarning string
	// probeWarning is the text of the warning ProbeTooSlow, if it applies to a fwatchdog behind its own
	// Service.
	probeWarning string
	// preStopWarning is the text of the warning NoPreStopHook.
	preStopWarning string
	hasObserver    bool
	metricsPort    int // see pods.MetricsPort
	deletesPVCs    bool
	fromStackFile  bool
	// keepsOwnReplicas: see keepOwnReplicas.
	keepsOwnReplicas bool
	// sleepWarning and drainWarning are texts of the warning WriterStopsLate. The second applies to a fwatchdog.
	sleepWarning, drainWarning string
}

func readDeployment(d *appsv1.Deployment) parsedObject {
	parsed := readWorkload(&d.ObjectMeta, d.Spec.Replicas, d.Spec.Selector, &d.Spec.Template, nil, scaleTarget{
		kind: kindDeployments, generationObserved: d.Status.ObservedGeneration >= d.Generation, oneWriter: d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType,
	})
	if w := parsed.workload; w != nil {
		w.creationFailure, w.rollingOut = replicaFailureOf(d), isDeploymentRollingOut(d, w.replicas)
		w.revision, w.newRevision = d.Annotations[revisionKey], newRevisionOfDeployment(d)
		w.rollingUpdate, w.paused = d.Spec.Strategy.RollingUpdate, d.Spec.Paused
		w.progressDeadline = progressDeadlineOf(d)
		w.hasOldPods = d.Status.UpdatedReplicas < d.Status.Replicas
	}
	return parsed
}

func readStatefulSet(s *appsv1.StatefulSet) parsedObject {
	parsed := readWorkload(&s.ObjectMeta, s.Spec.Replicas, s.Spec.Selector, &s.Spec.Template, s.Spec.VolumeClaimTemplates, scaleTarget{
		kind: kindStatefulSets, generationObserved: s.Status.ObservedGeneration >= s.Generation,
	})
	if w := parsed.workload; w != nil {
		w.rollingOut, w.config.deletesPVCs = isStatefulSetRollingOut(s, w.replicas), deletesPVCs(s)
		w.newRevision = newRevisionOfStatefulSet(s)
		w.updateRevision = s.Status.UpdateRevision
		w.progressDeadline = statefulSetProgressDeadline
		w.hasOldPods = s.Status.UpdatedReplicas < s.Status.Replicas
	}
	return parsed
}

// readWorkload reads what both kinds have in common. claims and t depend on the kind.
func readWorkload(meta *metav1.ObjectMeta, replicas *int32, labelSelector *metav1.LabelSelector, template *corev1.PodTemplateSpec,
	claims []corev1.PersistentVolumeClaim, t scaleTarget,
) parsedObject {
	parsed := parsedObject{ref: client.ObjectRef{Kind: t.kind, Namespace: meta.Namespace, Name: meta.Name, UID: meta.UID}}
	selector, err := metav1.LabelSelectorAsSelector(labelSelector)
	if meta.DeletionTimestamp != nil || err != nil { // the API server accepts no invalid selector
		return parsed
	}
	t.ref, t.uid, t.version, t.generation = function.Ref{Name: meta.Name, Namespace: meta.Namespace}, meta.UID, meta.ResourceVersion, meta.Generation
	t.selector, t.oneWriter, t.replicas = selector, t.oneWriter || pods.WritesSharedVolume(&template.Spec), 1
	if replicas != nil {
		t.replicas = int(*replicas)
	}
	parsed.target = t
	src := function.SpecSources{
		Kind: t.kind, Namespace: meta.Namespace, Name: meta.Name,
		Annotations: meta.Annotations, Labels: meta.Labels,
		TemplateAnnotations: template.Annotations, TemplateLabels: template.Labels,
	}
	spec, marked, invalid := function.Parse(src)
	parsed.invalid, parsed.template = invalid, services.TemplateOf(template, &spec)
	if !marked {
		return parsed
	}
	w := &workload{
		scaleTarget: t, created: meta.CreationTimestamp.Time, lastReplicas: t.replicas,
		config: &workloadConfig{
			spec: spec, invalid: invalid, info: infoOf(meta, template), fromStackFile: meta.Labels[manifest.ManagedByLabel] == manifest.ManagedBy,
			deletionCost: template.Annotations[deletionCostKey], graceWarning: pods.GracePeriodWarning(template),
			hasObserver: pods.HasObserver(&template.Spec), metricsPort: pods.MetricsPort(template, &spec),
		},
	}
	if !src.IsMarkedForOtherSystem() { // those systems' functions are written to be copied and stopped
		w.config.keepsOwnReplicas = !hasValidMax(src, invalid) && pods.WritesLastingVolume(&template.Spec, claims)
		// weir inject has made the same test, and adds its sidecar in spite of it only if it is told to.
		if spec.ScaleToZero && !spec.DiscardData && !w.config.hasObserver {
			w.dataBlocker = podDataBlocker(template, claims)
		}
	}
	if t.oneWriter { // it must stop at once, even if that refuses connections
		w.config.sleepWarning, w.config.drainWarning = pods.PreStopSleepWarning(&template.Spec), pods.DrainWarning(template)
	} else {
		w.config.preStopWarning, w.config.probeWarning = pods.PreStopWarning(template), pods.ProbeWarning(template)
	}
	w.config.podLabels = labelSetOf(template.Labels)
	slices.SortFunc(w.config.podLabels, func(a, b label) int { return cmp.Compare(a.key.Value(), b.key.Value()) })
	w.config.containers = pods.ContainersOf(template.Annotations, template.Spec.Containers, template.Spec.InitContainers)
	w.config.rule = pods.NewPortSelectionRule(meta.Name, spec.Port, &w.config.info, w.config.containers)
	w.rule = &w.config.rule
	w.replicasWriter = replicasWriterOf(meta)
	parsed.workload = w
	return parsed
}

// update applies the new state of the object. It returns whether the selector has changed.
func (w *workload) update(latest *workload) (selectorChanged bool) {
	selectorChanged = w.selector.String() != latest.selector.String()
	w.scaleTarget, w.creationFailure, w.rollingOut = latest.scaleTarget, latest.creationFailure, latest.rollingOut
	w.dataBlocker = latest.dataBlocker
	w.lastReplicas = cmp.Or(latest.replicas, w.lastReplicas)
	if w.revision != "" && w.revision != latest.revision {
		w.untriedRevision = latest.revision
	}
	w.revision, w.newRevision, w.rollingUpdate, w.paused = latest.revision, latest.newRevision, latest.rollingUpdate, latest.paused
	w.updateRevision = latest.updateRevision
	w.progressDeadline = latest.progressDeadline
	w.hasOldPods = latest.hasOldPods
	if w.pendingWrite != nil && !client.IsNewerVersion(w.pendingWrite.version, w.version) {
		w.pendingWrite = nil
	}
	if !reflect.DeepEqual(w.config, latest.config) {
		w.config = latest.config
	}
	return selectorChanged
}

// toFunction returns the function to publish.
func (w *workload) toFunction(hasHPA bool) *function.Function {
	fn := &function.Function{
		Ref: w.ref, Kind: w.kind, Spec: w.config.spec, InvalidSettings: w.config.invalid,
		Replicas: w.replicas, Version: specVersionOf(w.uid, w.generation), ExternallyScaled: hasHPA,
		Created: w.created, Info: w.config.info, Reason: w.creationFailure.Reason, Message: w.creationFailure.Message,
		ServicePorts: w.services.Ports, Observed: w.config.hasObserver, AwaitedPod: w.podBlockingStart(),
		Revision:  cmp.Or(w.revision, w.updateRevision),
		Exclusive: w.oneWriter || w.kind == kindStatefulSets, FromStackFile: w.config.fromStackFile,
	}
	if len(w.pods) > 0 {
		fn.Pods = make([]function.Pod, len(w.pods))
		for i, p := range w.pods {
			p.ApplyPortRule(w.rule)
			fn.Pods[i] = p.WithAddresses(&w.config.spec)
		}
		w.markUnreachableNodes(fn.Pods, time.Now())
	}
	return fn
}

// sameState compares two functions that have the same config.
func sameState(a, b *function.Function) bool {
	return a.Replicas == b.Replicas && a.Version == b.Version && a.ExternallyScaled == b.ExternallyScaled && a.ZeroBlocker == b.ZeroBlocker && a.FailedVersion == b.FailedVersion &&
		a.OldVersion == b.OldVersion && a.UndoUntried == b.UndoUntried && a.Revision == b.Revision && a.Spec.Min == b.Spec.Min &&
		a.AwaitedPod == b.AwaitedPod && a.Reason == b.Reason && a.Message == b.Message && slices.Equal(a.Pods, b.Pods) && slices.Equal(a.ServicePorts, b.ServicePorts)
}

// specVersionOf returns a version of the object's spec. The resource version would
// change with every pod that starts.
func specVersionOf(uid types.UID, generation int64) string {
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
	corev1.LastAppliedConfigAnnotation: true,
	revisionKey:                        true,
	deploy.RestartedAtAnnotation:       true,
}

func infoOf(meta *metav1.ObjectMeta, template *corev1.PodTemplateSpec) function.OpenFaaSInfo {
	info := function.OpenFaaSInfo{
		Labels:      mergeMetadata(meta.Labels, template.Labels),
		Annotations: mergeMetadata(meta.Annotations, template.Annotations),
		Secrets:     secretNames(&template.Spec),
	}
	for _, key := range slices.Sorted(maps.Keys(template.Spec.NodeSelector)) {
		info.Constraints = append(info.Constraints, key+"="+template.Spec.NodeSelector[key])
	}
	i := pods.FunctionContainerIndex(template.Annotations, template.Spec.Containers)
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
	info.Limits, info.Requests = toFunctionResources(c.Resources.Limits), toFunctionResources(c.Resources.Requests)
	info.ReadOnly = c.SecurityContext != nil && c.SecurityContext.ReadOnlyRootFilesystem != nil && *c.SecurityContext.ReadOnlyRootFilesystem
	manifest.RestoreOriginalRequest(&info, &template.Spec, c)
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

func secretNames(pod *corev1.PodSpec) []string {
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

func toFunctionResources(list corev1.ResourceList) *function.Resources {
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

// lastOOMKill returns the latest kill among the pods, also those that have gone since it was published.
func (w *workload) lastOOMKill() (last function.OOMKill) {
	if w.published != nil {
		last = w.published.OOMKill
	}
	for _, p := range w.pods {
		if kill := p.LastOOMKill(); kill.At.After(last.At) {
			last = kill
		}
	}
	return last
}

func (w *workload) hasReadyPod() bool {
	return slices.ContainsFunc(w.pods, func(p *pod) bool { return p.Info.Ready && !p.Info.Stopping })
}
