package inject

import (
	"maps"
	"strconv"

	"github.com/weir-run/weir/internal/base/function"
)

// How many pods weir may run. No manifest shows whether further copies of a program would share its logins and files,
// so it gets no more than it has without weir, unless its settings ask for more.

// kedaDefaultMax is the default of a ScaledObject's maxReplicaCount.
const kedaDefaultMax = 100

// ownReplicas returns the fewest and the most pods that the workload has without weir, while it runs. With an HPA or KEDA,
// spec.replicas is only the number of the moment.
func (w *workload) ownReplicas() (fewest, most int) {
	count := func(n *node) int { return min(max(1, n.int()), function.MaxReplicas) }
	if hpas := w.hpas(); len(hpas) > 0 {
		return count(hpas[0].get("spec", "minReplicas")), count(hpas[0].get("spec", "maxReplicas"))
	}
	if scalers := w.relatedObjects("ScaledObject", w.kind+"/"+w.name); len(scalers) > 0 {
		spec := scalers[0].get("spec")
		if spec.get("maxReplicaCount").isMissingOrNull() {
			return count(spec.get("minReplicaCount")), kedaDefaultMax
		}
		return count(spec.get("minReplicaCount")), count(spec.get("maxReplicaCount"))
	}
	replicas := count(w.node.get("spec", "replicas"))
	return replicas, replicas
}

func (w *workload) hpas() []*node {
	return w.relatedObjects("HorizontalPodAutoscaler", w.kind+"/"+w.name)
}

// defaultMin returns the value for weir/min, or 0 if the workload needs none or has its own.
func (w *workload) defaultMin(settings function.SpecSources) int {
	fewest, _ := w.ownReplicas()
	if settings.EffectiveKey(keyMax) != "" {
		fewest = min(fewest, specOf(settings).Max)
	}
	if settings.EffectiveKey(keyMin) != "" || fewest == 1 {
		return 0
	}
	return fewest
}

// defaultMax returns the value for weir/max, or 0 if that is up to the user. A later run begins with the value of
// the first, because weir has changed the replicas since.
func (w *workload) defaultMax(settings function.SpecSources) int {
	if !w.injected() {
		if settings.EffectiveKey(keyMax) != "" {
			return 0
		}
		_, most := w.ownReplicas()
		return max(most, requestedReplicas(settings))
	}
	if ours, found := w.record.Annotations[keyMax]; !found || ours != settings.Annotations[keyMax] {
		return 0
	}
	return max(specOf(settings).Max, requestedReplicas(settings))
}

// requestedReplicas returns the highest number that a setting other than weir/max asks for.
func requestedReplicas(settings function.SpecSources) int {
	settings.Annotations = maps.Clone(settings.Annotations)
	settings.Annotations[keyMax] = strconv.Itoa(function.MaxReplicas)
	spec := specOf(settings)
	return max(spec.Min, spec.AtStart, spec.WorkingHours.HighestMin())
}
