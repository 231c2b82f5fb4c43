package inject

import (
	"cmp"
	"slices"
)

// A change to a value with an anchor would also apply to its aliases. An alias that must have another value
// than its anchor is therefore replaced by a copy, which stays after --remove.

// changeAlias gives an alias the value want.
func (e *textEditor) changeAlias(old, want *node) {
	if !equal(cmp.Or(e.changed[old.target], old), want) {
		e.replaceText(old.start, old.end, e.renderInline(want))
	}
}

// protectFromAnchorChanges protects a value from the changes to the anchors before it.
func (e *textEditor) protectFromAnchorChanges(n *node) {
	if n.target != nil {
		e.changeAlias(n, n)
		return
	}
	for _, f := range n.written {
		if f.name == mergeKey {
			e.protectMergeKey(f.value, n, n)
		} else {
			e.protectFromAnchorChanges(f.value)
		}
	}
	for _, item := range n.items {
		e.protectFromAnchorChanges(item)
	}
}

// protectMergeKey is protectFromAnchorChanges for the merge key of a mapping that turns from old into want. An alias can stay if
// the mapping does not inherit the fields that have changed.
func (e *textEditor) protectMergeKey(merged, old, want *node) {
	now := e.changed[merged.target]
	leaks := func(f field) bool {
		if own := findField(old.written, f.name); own != nil { // for kubectl, a merge key overrides the fields before it
			return own.start < merged.start && merged.get(f.name) == nil
		}
		return old.get(f.name) == want.get(f.name) && !equal(merged.get(f.name), now.get(f.name))
	}
	if merged.kind == kindList && merged.target == nil {
		for _, item := range merged.items {
			e.protectMergeKey(item, old, want)
		}
	} else if now == nil || slices.ContainsFunc(slices.Concat(merged.fields, now.fields), leaks) {
		e.protectFromAnchorChanges(merged)
	}
}
