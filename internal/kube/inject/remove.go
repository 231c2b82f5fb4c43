package inject

import (
	"maps"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
)

const keyLastApplied = "kubectl.kubernetes.io/last-applied-configuration"

// removeInjection returns the workload without what its record lists. Hooks and annotations that the user has
// changed since are the user's, and stay.
func (w *workload) removeInjection() (*node, error) {
	if w.injected() {
		if err := w.checkEditable(); err != nil {
			return nil, err
		}
	}
	old := w.node.get(containersPath...)
	if !w.record.Sidecar && slices.ContainsFunc(old.list(), isSidecar) {
		w.warn("keeps its container %s, because the annotation %s does not say that weir inject added it: delete it yourself", contract.ObserverName, keyInjectionRecord)
	}
	if !w.injected() {
		return w.node, nil
	}
	w.handled++
	var containers []*node
	for _, c := range old.items {
		if !isSidecar(c) || !w.record.Sidecar {
			containers = append(containers, w.removePreStopHook(c))
		}
	}
	annotations := w.node.get(annotationsPath...).withValueAt(nil, keyInjectionRecord)
	for _, key := range slices.Sorted(maps.Keys(w.record.Annotations)) {
		if annotations.get(key).String() == w.record.Annotations[key] {
			annotations = annotations.withValueAt(w.originalValue(key, nil), key)
		}
	}
	result := w.node.withValueAt(old.withItems(containers), containersPath...).withValueAt(w.originalValue("annotations", annotations), annotationsPath...)
	result = w.withSafeStrategy(result, labelsAndAnnotations(w.node))
	if replicas, set := w.node.get("spec", "replicas").wholeNumber(); set && replicas == 0 {
		w.warn("has 0 replicas: weir gives them back if it has scaled it to zero and still runs; otherwise use kubectl scale")
	}
	return w.prepareForKubectlApply(result), nil
}

// prepareForKubectlApply prepares a result that lacks parts of the workload for kubectl apply.
func (w *workload) prepareForKubectlApply(result *node) *node {
	if w.needsKubectlAdoption() {
		w.warn("is printed twice, first unchanged, because kubectl apply only removes what it has applied before")
		w.adopted = append(w.adopted, renderUnchangedCopy(w.node, w.document))
		result = result.withValueAt(nil, "metadata", "resourceVersion") // applying the first copy changes it
	}
	return result
}

// needsKubectlAdoption reports whether the workload comes from a cluster in which kubectl apply did not add the sidecar,
// as after kubectl create or helm install. kubectl apply would then keep all that is missing in its input.
func (w *workload) needsKubectlAdoption() bool {
	// The API server sets this field. Without it, the cluster has never had the sidecar.
	stored := slices.ContainsFunc(w.node.get(containersPath...).items, func(c *node) bool {
		return isSidecar(c) && !c.get("terminationMessagePath").isMissingOrNull()
	})
	applied, _ := parseJSON(w.node.get(annotationsPath...).get(keyLastApplied).String())
	return stored && !w.node.get("metadata", "resourceVersion").isMissingOrNull() && !equal(applied.get(annotationsPath...).get(keyInjectionRecord), w.injectionRecordNode())
}

// adoptionManifests returns the text of objects, to be put before the document d.
func adoptionManifests(manifests []string, d document) string {
	text := strings.Join(manifests, "")
	if text != "" && !d.json && !isDocumentMarker(d.text[skipSpace(d.text, 0):], "---") {
		text += "---\n"
	}
	return text
}

func renderUnchangedCopy(o *node, d document) string {
	s := renderStyle{json: d.json, step: "  "}
	if d.json {
		return s.renderFlow(o, "") + "\n"
	}
	return "---\n# Unchanged, so that kubectl apply can remove what the next copy lacks.\n" + s.renderBlock(o, "")
}
