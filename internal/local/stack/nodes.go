package stack

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/internal/base/spelling"
)

// Limits for what aliases and variables can make of a small file.
const (
	maxExpandedBytes   = 64 << 20 // bytes of text, with entryOverheadBytes for each entry
	entryOverheadBytes = 100
	maxMerges          = 64 // levels of <<
)

// entry is a key with its value.
type entry struct {
	key   string
	path  string // the key with those above it, for messages
	line  int
	value *yaml.Node // never an alias
}

func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

// child returns an entry below e.
func (e entry) child(key string, line int, value *yaml.Node) entry {
	return entry{key, strings.TrimPrefix(e.path+"."+key, "."), line, resolveAlias(value)}
}

// countExpansion counts an entry of a size, and reports whether the file is still within maxExpandedBytes.
func (p *parser) countExpansion(size int) (withinLimit bool) {
	p.expanded += entryOverheadBytes + size
	return p.expanded <= maxExpandedBytes
}

// reportWrongKind reports a value that is not what its key needs.
func (p *parser) reportWrongKind(e entry, expected string) {
	found := "a list"
	switch e.value.Kind {
	case yaml.MappingNode:
		found = "keys with values"
	case yaml.ScalarNode:
		found = "the text " + quoteForMessage(e.value.Value)
		if key, _, ok := strings.Cut(e.value.Value, ":"); ok && !strings.ContainsAny(key, " $") {
			found += "; a colon needs a space after it"
		}
	}
	p.fail(cmp.Or(e.line, e.value.Line), "%s: expected %s, but found %s", quoteForMessage(cmp.Or(e.path, "the file")), expected, found)
}

// mappingEntries returns the entries of a mapping, with those that << merges into it.
func (p *parser) mappingEntries(e entry, expected string) []entry {
	return p.mergedEntries(e, expected, 0)
}

func (p *parser) mergedEntries(e entry, expected string, depth int) (entries []entry) {
	if depth > maxMerges {
		p.expanded = maxExpandedBytes + 1
	}
	if !p.countExpansion(0) {
		return nil
	}
	if e.value.Kind != yaml.MappingNode {
		if e.value.Kind != yaml.ScalarNode || p.scalarText(e) != "" {
			p.reportWrongKind(e, expected)
		}
		return nil
	}
	var merges []*yaml.Node
	for pair := range slices.Chunk(e.value.Content, 2) {
		key, value := resolveAlias(pair[0]), resolveAlias(pair[1])
		switch {
		case !p.countExpansion(len(e.path) + len(key.Value)):
			return nil
		case key.ShortTag() == "!!merge" && value.Kind == yaml.SequenceNode:
			merges = append(merges, value.Content...)
		case key.ShortTag() == "!!merge":
			merges = append(merges, value)
		case key.Kind != yaml.ScalarNode:
			p.fail(key.Line, "%s: expected a name as the key; put quotes around a value that begins with { or [", quoteForMessage(e.path))
		default:
			child := e.child(p.expandVariables(key.Value, e.child(key.Value, key.Line, key)), key.Line, value)
			if strings.ContainsFunc(child.key, isInvisible) || strings.ContainsFunc(child.key, unicode.IsControl) {
				p.fail(key.Line, "the key %s has an invisible character", quoteForMessage(child.key))
				continue
			}
			if found := describeRune(child.key, isLookalike); found != "" {
				p.warn(key.Line, "the key %s has %s: %s", quoteForMessage(child.key), found, plainTextAdvice)
			}
			entries = append(entries, child)
		}
	}
	entries = p.withoutRepeats(entries)
	if len(merges) == 0 {
		return entries
	}
	has := map[string]bool{}
	for _, own := range entries {
		has[own.key] = true
	}
	for _, n := range merges {
		for _, other := range p.mergedEntries(entry{e.key, e.path, n.Line, resolveAlias(n)}, expected, depth+1) {
			if p.countExpansion(0) && !has[other.key] {
				has[other.key] = true
				entries = append(entries, other)
			}
		}
	}
	return entries
}

// withoutRepeats reports repeated keys, and keeps the last value of each.
func (p *parser) withoutRepeats(entries []entry) (unique []entry) {
	index := map[string]int{}
	for _, e := range entries {
		i, repeated := index[e.key]
		switch {
		case !repeated:
			index[e.key] = len(unique)
			unique = append(unique, e)
			continue
		case p.inEnvironmentFile:
			p.warn(e.line, "%s is already defined in line %d: the last value is used", quoteForMessage(e.path), unique[i].line)
		default:
			p.fail(e.line, "%s is already defined in line %d: remove one of them", quoteForMessage(e.path), unique[i].line)
		}
		unique[i] = e
	}
	return unique
}

// scalarText returns a single value as it is typed, with its variables replaced.
func (p *parser) scalarText(e entry) string {
	n := e.value
	if n.Kind != yaml.ScalarNode {
		expected := "a single value"
		if n.Style&yaml.FlowStyle != 0 {
			expected += " (in quotes, if it begins with { or [)"
		}
		p.reportWrongKind(e, expected)
		return ""
	}
	// The word is not shown, because it may be a password.
	const dropped = "%s: YAML drops a first word that begins with %c: if it is part of the value, put the value in quotes"
	if n.Style&yaml.TaggedStyle != 0 && !strings.HasPrefix(n.Tag, "!!") {
		p.warn(e.line, dropped, quoteForMessage(e.path), '!')
	} else if n.Anchor != "" && n.Value == "" && isNull(n) {
		p.warn(e.line, dropped, quoteForMessage(e.path), '&')
	}
	if isNull(n) || !p.countExpansion(len(n.Value)) {
		return ""
	}
	value := n.Value
	if n.Tag == "!!binary" && n.Decode(&value) != nil {
		p.fail(e.line, "%s: expected base64 after !!binary", quoteForMessage(e.path))
	}
	if n.Style == 0 {
		p.checkValue(e.line, e.path, value)
		value = quotedDefault.ReplaceAllString(value, "$1$2$3}")
	}
	return p.expandVariables(value, e)
}

// listItems returns the elements of a list. A single value counts as a list with one element.
func (p *parser) listItems(e entry) (items []entry) {
	if e.value.Kind != yaml.SequenceNode {
		return []entry{e}
	}
	for _, n := range e.value.Content {
		if !p.countExpansion(0) {
			return nil
		}
		items = append(items, entry{e.key, e.path, n.Line, resolveAlias(n)})
	}
	return items
}

// stringList returns the values of a list that are not empty, and passes each to record.
func (p *parser) stringList(e entry, record func(entry)) (values []string) {
	for _, item := range p.listItems(e) {
		if value := p.scalarText(item); value != "" {
			values = append(values, value)
			record(item.child(value, item.line, item.value))
		}
	}
	return values
}

// keyValuePairs returns the entries of a mapping, or of a list as in Compose (NAME=VALUE) or Kubernetes.
func (p *parser) keyValuePairs(e entry) (entries []entry) {
	const expected = "NAME: VALUE on each line, or a list of NAME=VALUE"
	if e.value.Kind != yaml.SequenceNode {
		return p.mappingEntries(e, expected)
	}
	for _, item := range p.listItems(e) {
		if item.value.Kind == yaml.ScalarNode && !isNull(item.value) {
			name, value, found := strings.Cut(item.value.Value, "=")
			if !found && (e.key != "environment" || !variableName.MatchString(name)) {
				p.reportWrongKind(item, "NAME=VALUE")
				continue
			} else if !found {
				value = "${" + name + "}"
			}
			p.countExpansion(len(name))
			entries = append(entries, e.child(strings.TrimSpace(name), item.line, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: value}))
			continue
		}
		fields := p.mappingEntries(item, expected)
		name := slices.IndexFunc(fields, func(f entry) bool { return f.key == "name" })
		switch {
		case name >= 0 && len(fields) == 2 && fields[1-name].key == "value":
			entries = append(entries, e.child(p.scalarText(fields[name]), item.line, fields[1-name].value))
		case len(fields) == 1 && strings.Contains(fields[0].key, "="):
			p.fail(item.line, `%s: put quotes around an element that contains ": "`, quoteForMessage(e.path))
		default:
			entries = append(entries, fields...)
		}
	}
	return p.withoutRepeats(entries)
}

// unknownKeyMessage returns the message for a key that is not one of known.
func unknownKeyMessage(e entry, known []string) string {
	message := quoteForMessage(e.path) + ": unknown key; "
	if slices.Contains(known, "nvidia.com/gpu") && strings.Contains(strings.ToLower(e.key), "gpu") { // the nearest key may be cpu
		return message + "for a GPU, write nvidia.com/gpu, amd.com/gpu or intel.com/gpu"
	}
	if meant := spelling.Suggest(e.key, known); meant != "" {
		return message + "did you mean " + meant + "?"
	}
	if slices.Contains(known, "labels") && strings.ContainsAny(e.key, "./") {
		return message + "if it is a label or an annotation, indent it further than labels: or annotations:"
	}
	if slices.Contains(known, "functions") && (e.value.Kind == yaml.MappingNode || slices.Contains(functionKeys, e.key)) {
		return message + "if it belongs to functions:, indent it"
	}
	return message + "expected one of " + strings.Join(known, ", ")
}

// knownFields returns the entries of a mapping that have one of the known keys, and warns of the others.
func (p *parser) knownFields(e entry, known ...string) []entry {
	return slices.DeleteFunc(p.mappingEntries(e, "the keys "+strings.Join(known, ", ")), func(field entry) bool {
		if !slices.Contains(known, field.key) && !strings.HasPrefix(field.key, "x-") {
			p.warn(field.line, "%s", unknownKeyMessage(field, known))
		}
		return !slices.Contains(known, field.key)
	})
}
