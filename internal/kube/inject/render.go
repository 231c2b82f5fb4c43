package inject

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"unicode"
)

// renderStyle is how new values are written.
type renderStyle struct {
	json bool
	// step is the indentation of a nested mapping, and listStep that of the dashes of a list.
	step, listStep string
}

var (
	// safePlainScalarPattern matches scalars that stay the same without quotes, also inside brackets.
	safePlainScalarPattern = regexp.MustCompile(`^[-+]?[\w./]([\w./@+-]|:[\w/])*$`)
	safePlainKeyPattern    = regexp.MustCompile(`^[a-zA-Z][\w./-]*$`)
)

// renderInline returns a value on one line.
func (s renderStyle) renderInline(n *node) string {
	var parts []string
	switch {
	case n.kind == kindList:
		for _, item := range n.items {
			parts = append(parts, s.renderInline(item))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case n.kind == kindMapping:
		for _, f := range n.fields {
			parts = append(parts, s.renderKey(f)+": "+s.renderInline(f.value))
		}
		return "{" + strings.Join(parts, ", ") + "}"
	case n.spelling != "" && (!s.json || json.Valid([]byte(n.spelling))):
		return n.spelling
	case n.kind == kindNull:
		return "null"
	case n.kind != kindString, n.plain && !s.json && safePlainScalarPattern.MatchString(n.value):
		return n.value
	case !s.json && strings.Contains(n.value, `"`) && !strings.ContainsFunc(n.value, needsEscape):
		return "'" + strings.ReplaceAll(n.value, "'", "''") + "'"
	}
	return quote(n.value)
}

func (s renderStyle) renderKey(f field) string {
	_, isBoolean := yamlBooleans[f.name]
	typed := f.key != nil && (f.key.kind == kindBool || f.key.kind == kindNumber) // in quotes, on or 010 would be another key
	if !s.json && (typed || safePlainKeyPattern.MatchString(f.name) && !isBoolean && !strings.EqualFold(f.name, "null")) {
		return f.name
	}
	return quote(f.name)
}

func needsEscape(c rune) bool { return c <= 0xffff && !unicode.IsPrint(c) }

// quote returns a string that YAML and JSON read alike.
func quote(s string) string {
	var b strings.Builder
	for _, c := range s {
		switch {
		case c == '"' || c == '\\':
			b.WriteString(`\` + string(c))
		case c == '\n':
			b.WriteString(`\n`)
		case needsEscape(c):
			fmt.Fprintf(&b, `\u%04x`, c)
		default:
			b.WriteRune(c)
		}
	}
	return `"` + b.String() + `"`
}

// renderFlow returns a value in brackets. JSON has a line for each entry.
func (s renderStyle) renderFlow(n *node, indent string) string {
	line := s.renderInline(n)
	var b bytes.Buffer
	if !s.json || json.Indent(&b, []byte(line), indent, s.step) != nil {
		return line
	}
	return b.String()
}

func isBlock(n *node) bool { return len(n.fields)+len(n.items) > 0 }

// renderBlock returns the lines of a mapping or list that is not empty.
func (s renderStyle) renderBlock(n *node, indent string) string {
	var b strings.Builder
	for _, f := range n.fields {
		b.WriteString(indent + s.renderKey(f) + ":")
		switch {
		case !isBlock(f.value):
			b.WriteString(" " + s.renderInline(f.value) + "\n")
		case f.value.kind == kindList:
			b.WriteString("\n" + s.renderBlock(f.value, indent+s.listStep))
		default:
			b.WriteString("\n" + s.renderBlock(f.value, indent+s.step))
		}
	}
	for _, item := range n.items {
		if isBlock(item) {
			b.WriteString(indent + "- " + s.renderBlock(item, indent+"  ")[len(indent)+2:])
		} else {
			b.WriteString(indent + "- " + s.renderInline(item) + "\n")
		}
	}
	return b.String()
}
