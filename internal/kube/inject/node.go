package inject

import (
	"fmt"
	"slices"
)

// nodeKind is the type of a node, as messages name it.
type nodeKind string

const (
	kindNull    nodeKind = "null"
	kindString  nodeKind = "a string"
	kindNumber  nodeKind = "a number"
	kindBool    nodeKind = "true or false"
	kindMapping nodeKind = "a mapping"
	kindList    nodeKind = "a list"
)

// node is a value of YAML or JSON. Only manifestSet.strip modifies one: a change makes a copy, which shares what is
// unchanged. A nil node is a missing value.
type node struct {
	kind   nodeKind
	value  string  // of a scalar
	plain  bool    // the scalar needs no quotes
	items  []*node // of a list
	fields []field // of a mapping, including those of a merge key

	// spelling is how to write a scalar that --remove puts back.
	spelling string
	// from is the parsed node of which this one is a changed copy.
	from *node

	// The rest is only set for parsed nodes. start, open and end are offsets in the document;
	// open is after the anchor and the tag.
	start, open, end int
	flow             bool    // a collection in brackets
	written          []field // the fields in the text, including the merge key; of a repeated key only the last
	inherited        []field // the fields of the merge key, including overridden ones
	anchor           string
	target           *node // what an alias refers to; the alias has the same value
	size             int   // with all aliases expanded
	// flaw is the first reason in the value against editing it. It only matters in a workload that is changed.
	flaw error
}

type field struct {
	name       string
	key, value *node
}

const mergeKey = "<<"

func findField(fields []field, name string) *node {
	for _, f := range fields {
		if f.name == name {
			return f.value
		}
	}
	return nil
}

// get returns the value at a path of keys.
func (n *node) get(path ...string) *node {
	for _, name := range path {
		if n == nil {
			break
		}
		n = findField(n.fields, name)
	}
	return n
}

func (n *node) isMissingOrNull() bool { return n == nil || n.kind == kindNull }

func (n *node) String() string {
	if n.isMissingOrNull() {
		return ""
	}
	return n.value
}

func (n *node) list() []*node {
	if n == nil {
		return nil
	}
	return n.items
}

// strings returns the items of a list of scalars.
func (n *node) strings() (all []string) {
	for _, item := range n.list() {
		all = append(all, item.String())
	}
	return all
}

func (n *node) entries() []field {
	if n == nil {
		return nil
	}
	return n.fields
}

// parsedOriginal returns the parsed node that n is, or is a copy of.
func (n *node) parsedOriginal() *node {
	if n != nil && n.from != nil {
		return n.from
	}
	return n
}

// withValueAt returns the mapping with a value at a path of keys, or without the last key if value is nil.
func (n *node) withValueAt(value *node, path ...string) *node {
	name := path[0]
	if len(path) > 1 {
		value = n.get(name).withValueAt(value, path[1:]...)
	}
	if old := n.get(name); old == value || old != nil && value != nil && old.kind == kindString && equal(old, value) {
		return n
	}
	fields := slices.Clone(n.entries())
	switch i := slices.IndexFunc(fields, func(f field) bool { return f.name == name }); {
	case i < 0:
		fields = append(fields, field{name: name, value: value})
	case value == nil:
		fields = slices.Delete(fields, i, i+1)
	default:
		fields[i].value = value
	}
	return &node{kind: kindMapping, fields: fields, from: n.parsedOriginal()}
}

// withItems returns the list with other items.
func (n *node) withItems(items []*node) *node {
	if slices.Equal(n.list(), items) {
		return n
	}
	return &node{kind: kindList, items: items, from: n.parsedOriginal()}
}

// equal compares values, whatever their spelling and the order of their keys.
func equal(a, b *node) bool {
	if a == nil || b == nil || a == b {
		return a == b
	}
	if a.kind != b.kind || a.String() != b.String() || len(a.fields) != len(b.fields) {
		return false
	}
	var others map[string]*node // only needed if the order differs
	for i, f := range a.fields {
		other := b.fields[i].value
		if b.fields[i].name != f.name {
			if others == nil {
				others = fieldsByName(b.fields)
			}
			other = others[f.name]
		}
		if !equal(f.value, other) {
			return false
		}
	}
	return slices.EqualFunc(a.items, b.items, equal)
}

func fieldsByName(fields []field) map[string]*node {
	m := make(map[string]*node, len(fields))
	for _, f := range fields {
		m[f.name] = f.value
	}
	return m
}

func quotedStringNode(s string) *node { return &node{kind: kindString, value: s} }

// plainStringNode returns a string that YAML cannot mistake for another type.
func plainStringNode(s string) *node { return &node{kind: kindString, value: s, plain: true} }

func intNode(i int) *node { return &node{kind: kindNumber, value: fmt.Sprint(i), plain: true} }

func boolNode(b bool) *node { return &node{kind: kindBool, value: fmt.Sprint(b), plain: true} }

func listOf(items ...*node) *node { return &node{kind: kindList, items: items} }

// mapOf takes names and nodes in turn. It leaves out nil nodes.
func mapOf(pairs ...any) *node {
	n := &node{kind: kindMapping}
	for pair := range slices.Chunk(pairs, 2) {
		if value := pair[1].(*node); value != nil {
			n.fields = append(n.fields, field{name: pair[0].(string), value: value})
		}
	}
	return n
}

type offsetError struct {
	offset  int
	message string
}

func (p *offsetError) Error() string { return p.message }

func errorAt(offset int, format string, args ...any) error {
	return &offsetError{offset, fmt.Sprintf(format, args...)}
}
