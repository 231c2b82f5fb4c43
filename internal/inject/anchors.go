package inject

import (
	"cmp"
	"slices"
	"strings"
)

// A change to a value with an anchor would also apply to its aliases. Where they must not change, and for an
// alias itself, the value moves into the merge key of a new mapping, which has the changed fields.

// wrapStep is how much deeper the lines of a value are inside a merge key.
const wrapStep = "  "

// leaks returns the anchors whose new value an alias in old should not get.
func (e *editor) leaks(old, want *node) (anchors []*node) {
	if old.target != nil {
		if now := e.changed[old.target]; now != nil && !equal(now, want) {
			return []*node{old.target}
		}
		return nil
	}
	wanted := byName(want.entries())
	for _, f := range old.written {
		anchors = append(anchors, e.leaks(f.value, wanted[f.name])...)
	}
	for i, item := range old.items {
		var next *node
		if i < len(want.list()) {
			next = want.items[i]
		}
		anchors = append(anchors, e.leaks(item, next)...)
	}
	return anchors
}

// overrides returns the fields that turn base into want when they follow a merge key, or nil if none do.
func overrides(base, want *node) *node {
	had, wanted := byName(base.fields), byName(want.fields)
	if base.kind != mapping || want.kind != mapping || slices.ContainsFunc(base.fields, func(f field) bool { return wanted[f.name] == nil }) {
		return nil
	}
	return &node{kind: mapping, fields: slices.DeleteFunc(slices.Clone(want.fields), func(f field) bool { return equal(had[f.name], f.value) })}
}

// changeAlias gives an alias another value. If a merge key cannot, a copy takes its place.
func (e *editor) changeAlias(old, want *node) {
	base := cmp.Or(e.changed[old.target], old)
	if equal(base, want) {
		return
	}
	if own := overrides(base, want); own != nil {
		e.wrapInBraces(old, own)
	} else {
		e.put(old.start, old.end, e.inline(want))
	}
}

func (e *editor) wrapInBraces(old, own *node) {
	e.put(old.start, old.start, "{<<: ")
	e.put(old.end, old.end, ", "+e.inline(own)[1:])
}

// wrap changes a mapping without changing the value of its anchor, and reports whether it could.
func (e *editor) wrap(old, want, key *node) bool {
	own := overrides(old, want)
	switch {
	case own == nil:
		return false
	case old.flow:
		e.wrapInBraces(old, own)
		return true
	}
	indent := e.indent(old.start)
	if _, first := e.margin(old.start); key == nil || first {
		e.put(old.start, old.start, "<<: ")
	} else {
		indent = e.indent(old.written[0].key.start)
		e.put(old.start-1, old.start-1, "\n"+indent+"<<:")
	}
	end := e.eachLine(old, func(start int) { e.put(start, start, wrapStep) })
	e.put(end, end, e.block(own, indent))
	return true
}

// eachLine visits the lines of a value after its first, unless they are empty. It returns the end of the last.
func (e *editor) eachLine(n *node, visit func(start int)) int {
	start := lineEnd(e.source, n.start)
	for ; start < n.end; start = lineEnd(e.source, start) {
		if c := e.source[start]; c != '\n' && c != '\r' {
			visit(start)
		}
	}
	return start
}

// unwrap undoes wrap and changeAlias, for a mapping that only keeps its first field. It reports whether that
// is such a merge key.
func (e *editor) unwrap(old, key *node) bool {
	first := old.written[0]
	merged := first.value
	switch {
	case first.name != mergeKey || old.start != old.open || merged.kind != mapping || e.source[first.key.start:merged.start] != "<<: ":
		return false
	case old.flow && (merged.anchor != "" || merged.target != nil):
		e.put(old.start, merged.start, "")
		e.put(merged.end, old.end, "")
		return true
	case old.flow || merged.flow || merged.anchor == "":
		return false
	}
	from, space := old.start, ""
	if key != nil && strings.TrimSpace(e.source[key.end:old.start]) == ":" {
		from, space = len(strings.TrimRight(e.source[:lineEnd(e.source, key.end)], "\r\n")), " "
	}
	e.put(from, merged.start, space)
	end := e.eachLine(merged, func(start int) {
		if strings.HasPrefix(e.source[start:], wrapStep) {
			e.put(start, start+len(wrapStep), "")
		}
	})
	e.put(end, lineEnd(e.source, old.end), "")
	return true
}
