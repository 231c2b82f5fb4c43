package inject

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
)

const (
	keyFunction           = "weir/function"
	keyScaleToZero        = "weir/zero"
	keyService            = "weir/service"
	keyMin                = "weir/min"
	keyMax                = "weir/max"
	keyZeroAfter          = "weir/zero-after"
	keyBusyWhileConnected = "weir/busy-while-connected"
)

// withInjection returns the workload with the sidecar, the hooks, the annotations and the strategy.
func (w *workload) withInjection() *node {
	w.handled++
	old := w.node.get(containersPath...)
	containers, repaired := w.withPreStopHooks(old.items)
	if i := slices.IndexFunc(containers, isSidecar); i >= 0 {
		if w.Image != "" {
			containers[i] = containers[i].withValueAt(imageNode(w.Image), "image")
		}
		containers[i] = w.withImmediateExitIfNeeded(w.withResources(containers[i]))
	} else {
		containers = append(containers, w.withImmediateExitIfNeeded(w.withResources(w.sidecarContainer(cmp.Or(w.Image, DefaultImage(w.Version))))))
		w.record.Sidecar = true
	}
	result := w.node.withValueAt(old.withItems(containers), containersPath...).withValueAt(w.addAnnotations(), annotationsPath...)
	result = w.withSafeStrategy(result, labelsAndAnnotations(result))
	if repaired {
		return w.prepareForKubectlApply(result)
	}
	return result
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
			w.recordOriginal(key, old)
		}
		w.record.Annotations[key] = value
		annotations = annotations.withValueAt(quotedStringNode(value), key)
	}
	// Later runs keep the defaults of the first, because weir has changed the replicas since.
	if !w.injected() {
		w.recordOriginal("annotations", annotations)
		w.setDefaults(set)
	}
	set(keyZeroAfter, w.ZeroAfter)
	set(function.AwakeAnnotation, w.Awake)
	set(keyBusyWhileConnected, w.BusyWhileConnected)
	if most := w.defaultMax(labelsAndAnnotations(w.node.withValueAt(annotations, annotationsPath...))); most > 0 {
		set(keyMax, strconv.Itoa(most))
	}
	return annotations.withValueAt(quotedStringNode(w.record.String()), keyInjectionRecord)
}

// setDefaults sets the annotations for which the user has not chosen a value.
func (w *workload) setDefaults(set func(key, value string)) {
	src := labelsAndAnnotations(w.node)
	if _, isFunction, _ := function.Parse(src); !isFunction {
		set(keyFunction, "true")
		src.Annotations[keyFunction] = "true"
	}
	// In SlimFaas, the minimum and the triggers say whether a function is scaled to zero.
	isSaidBySlimFaas := strings.HasPrefix(src.EffectiveKey(keyMin), "SlimFaas/") || specOf(src).SlimFaas.HasTriggers
	if src.EffectiveKey(keyScaleToZero) == "" && !isSaidBySlimFaas {
		set(keyScaleToZero, "true")
	}
	if src.EffectiveKey(keyService) == "" {
		set(keyService, "auto")
	}
	if src.EffectiveKey(keyBusyWhileConnected) == "" && w.hasLongLivedConnections() {
		set(keyBusyWhileConnected, "true")
	}
	if fewest := w.defaultMin(src); fewest > 0 {
		set(keyMin, strconv.Itoa(fewest))
	}
}
