package inject

import (
	"encoding/json"
	"strings"
)

// keyInjectionRecord is the annotation with the record. weir would report a key that begins with weir/ as unknown.
const keyInjectionRecord = "inject.weir/added"

// injectionRecord is what was added to a workload. Later versions must be able to read it.
type injectionRecord struct {
	Sidecar bool `json:"sidecar,omitempty"`
	// PreStop has the seconds of the hooks, by container.
	PreStop     map[string]int    `json:"preStop,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
	// Replaced has the text of the values that were there before, such as null or {}. Its keys are
	// annotations, the key of an annotation, CONTAINER.lifecycle and CONTAINER.preStop.
	Replaced map[string]string `json:"replaced,omitempty"`
}

func (w *workload) injectionRecordNode() *node {
	return w.node.get(annotationsPath...).get(keyInjectionRecord)
}

func (w *workload) injected() bool { return w.injectionRecordNode().String() != "" }

func (w *workload) readInjectionRecord() error {
	if n := w.injectionRecordNode(); w.injected() && json.Unmarshal([]byte(n.value), &w.record) != nil {
		return errorAt(n.start, "the annotation %s is not what weir inject wrote: restore or delete it", keyInjectionRecord)
	}
	if w.record.PreStop == nil {
		w.record.PreStop = map[string]int{}
	}
	if w.record.Annotations == nil {
		w.record.Annotations = map[string]string{}
	}
	if w.record.Replaced == nil {
		w.record.Replaced = map[string]string{}
	}
	return nil
}

func (r injectionRecord) String() string {
	encoded, _ := json.Marshal(r) // it cannot fail for these types
	return string(encoded)
}

// recordOriginal records a value that is about to be replaced or filled, unless it is missing or has fields.
func (w *workload) recordOriginal(name string, old *node) {
	if old == nil || isBlock(old) {
		return
	}
	spelling := renderStyle{}.renderInline(old)
	if written := w.document.text[old.start:old.end]; old.kind != kindMapping && equal(parseScalar(written), old) {
		spelling = written
	}
	w.record.Replaced[name] = spelling
}

// originalValue returns what a value was before it was added or filled: nil if it was missing.
// A mapping that still has fields stays.
func (w *workload) originalValue(name string, now *node) *node {
	spelling, found := w.record.Replaced[name]
	switch {
	case now != nil && (isBlock(now) || spelling == "{}"):
		return now
	case spelling == "{}":
		return mapOf()
	case !found:
		return nil
	}
	return parseScalar(spelling)
}

// parseScalar returns the string or null that is spelled so on one line, or else nil.
func parseScalar(spelling string) *node {
	if strings.ContainsAny(spelling, lineBreaks) {
		return nil
	}
	parsed, _ := parseYAML("value: " + spelling + "\n")
	n := parsed.get("value")
	if n == nil || n.kind != kindString && n.kind != kindNull || n.end-n.start != len(spelling) {
		return nil
	}
	return &node{kind: n.kind, value: n.value, spelling: spelling}
}
