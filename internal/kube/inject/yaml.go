package inject

import (
	"cmp"
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/internal/base/spelling"
)

const (
	// maxDepth limits the nesting. The schemas of large CustomResourceDefinitions have about 50 levels.
	maxDepth = 200
	// maxAliasExpansion is how many times larger its aliases may make a document.
	maxAliasExpansion = 100

	// lineBreaks are the line breaks of YAML 1.1.
	lineBreaks = "\n\r\u0085\u2028\u2029"
	spaces     = " \t" + lineBreaks

	templateAdvice = "this looks like a template: render it first, for example with helm template"
)

// parseYAML parses one document, which ends with a line break. It returns nil if it is empty.
func parseYAML(source string) (*node, error) {
	root, err := decodeYAML(source)
	if err != nil {
		return nil, locateSyntaxError(source)
	}
	if root == nil {
		return nil, nil
	}
	r := yamlReader{source: source, line: 1, column: 1, anchors: map[*yaml.Node]*node{}}
	return r.read(root, 0), nil
}

func decodeYAML(source string) (*yaml.Node, error) {
	decoder := yaml.NewDecoder(strings.NewReader(source))
	var document, next yaml.Node
	if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if err := decoder.Decode(&next); err == nil {
		return nil, errors.New("a second document begins without --- on a line of its own")
	} else if !errors.Is(err, io.EOF) {
		return nil, err
	}
	return document.Content[0], nil
}

func locateSyntaxError(source string) error {
	line, message := spelling.LocateYAMLError(source, func(text string) error { _, err := decodeYAML(text); return err })
	offset := 0
	for range line - 1 {
		offset = lineEnd(source, offset)
	}
	if len(source) > spelling.MaxYAMLSizeToLocateError {
		return errorAt(offset, "invalid YAML, here or further down: %s", message)
	}
	if templateAction.MatchString(source[:lineEnd(source, offset)]) {
		message += "; " + templateAdvice
	}
	return errorAt(offset, "invalid YAML: %s", message)
}

var templateAction = regexp.MustCompile(`(?m)(^|[:-] ) *\{[{%]`)

// yamlReader converts the nodes of the library, which only know where they start.
type yamlReader struct {
	source               string
	offset, line, column int // of the last node
	anchors              map[*yaml.Node]*node
	expanded             int
}

// seek returns the offset of a node. Nodes come in the order of the text.
func (r *yamlReader) seek(y *yaml.Node) (byteOffset int) {
	for r.offset < len(r.source) && (r.line < y.Line || r.line == y.Line && r.column < y.Column) {
		c, width := utf8.DecodeRuneInString(r.source[r.offset:])
		r.offset += width
		r.column++
		if strings.ContainsRune(lineBreaks, c) && !strings.HasPrefix(r.source[r.offset-width:], "\r\n") {
			r.line, r.column = r.line+1, 1
		}
	}
	return r.offset
}

func (r *yamlReader) read(y *yaml.Node, depth int) *node {
	start := r.seek(y)
	if y.Kind == yaml.AliasNode {
		return r.resolveAlias(y, start)
	}
	n := &node{start: start, open: start, end: start, anchor: y.Anchor, size: 1 + len(y.Value), flaw: tooDeepError(start, depth)}
	if y.Anchor != "" || y.Style&yaml.TaggedStyle != 0 || y.Value != "" {
		for n.open < len(r.source) && strings.IndexByte("&!", r.source[n.open]) >= 0 {
			n.end = n.open + max(1, strings.IndexAny(r.source[n.open:], spaces+",]}"))
			n.open = skipSpace(r.source, n.end)
		}
	}
	children := make([]*node, len(y.Content))
	for i, c := range y.Content {
		child := r.read(c, depth+1)
		children[i], n.end, n.size, n.flaw = child, child.end, n.size+child.size, cmp.Or(n.flaw, child.flaw)
	}
	switch y.Kind {
	case yaml.ScalarNode:
		r.readScalar(n, y)
	case yaml.SequenceNode:
		n.kind, n.items = kindList, children
	default:
		n.setFields(children)
	}
	n.flow = y.Style&yaml.FlowStyle != 0
	if n.flow {
		r.findFlowEnd(n, children)
	}
	if y.Anchor != "" {
		r.anchors[y] = n
	}
	return n
}

func tooDeepError(offset, depth int) error {
	if depth != maxDepth+1 {
		return nil
	}
	return errorAt(offset, "values are nested more than %d levels deep", maxDepth)
}

// resolveAlias returns the value of an alias, or null with a flaw.
func (r *yamlReader) resolveAlias(y *yaml.Node, start int) *node {
	n := node{kind: kindNull}
	switch target := r.anchors[y.Alias]; {
	case target == nil:
		n.flaw = errorAt(start, "the alias *%s is inside its own anchor", y.Value)
	case r.expanded+target.size > maxAliasExpansion*len(r.source):
		n.flaw = errorAt(start, "aliases make the document more than %d times larger", maxAliasExpansion)
	default:
		r.expanded += target.size
		n = *target
		n.target, n.anchor = target, ""
	}
	n.start, n.open, n.end = start, start, min(start+1+len(y.Value), len(r.source))
	return &n
}

// findFlowEnd finds the end of a flow collection. The pair in [a: b] is a mapping without brackets.
func (r *yamlReader) findFlowEnd(n *node, children []*node) {
	if len(children) == 0 {
		n.end = n.open + 1
	} else if children[0].start <= n.open || r.source[n.open] == '?' {
		return
	}
	n.end = min(n.end+strings.IndexAny(r.source[n.end:], "#]}")+1, len(r.source))
	for r.source[n.end-1] == '#' {
		n.end = skipSpace(r.source, n.end-1)
		n.end = min(n.end+max(0, strings.IndexAny(r.source[n.end:], "#]}"))+1, len(r.source))
	}
}

// yamlBooleans are those of YAML 1.1, which Kubernetes reads.
var yamlBooleans = map[string]bool{
	"true": true, "True": true, "TRUE": true, "yes": true, "Yes": true, "YES": true, "y": true, "Y": true, "on": true, "On": true, "ON": true,
	"false": false, "False": false, "FALSE": false, "no": false, "No": false, "NO": false, "n": false, "N": false, "off": false, "Off": false, "OFF": false,
}

func (r *yamlReader) readScalar(n *node, y *yaml.Node) {
	n.kind, n.value, n.plain = kindString, y.Value, y.Style == 0
	_, isBoolean := yamlBooleans[y.Value]
	switch {
	case y.Tag == "!!null":
		n.kind = kindNull
	case y.Tag == "!!int" || y.Tag == "!!float":
		n.kind = kindNumber
	case y.Tag == "!!bool" || n.plain && isBoolean:
		n.kind = kindBool
	}
	switch {
	case y.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) != 0:
		n.end = skipQuoted(r.source, n.open)
	case y.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0:
		n.end = lineEnd(r.source, n.open) - 1
		emptyLines := strings.Count(y.Value[len(strings.TrimRight(y.Value, spaces)):], "\n")
		if end := skipValue(r.source, n.end, y.Value); end > n.end {
			n.end, emptyLines = lineEnd(r.source, end)-1, emptyLines-1
		}
		for range emptyLines {
			n.end = lineEnd(r.source, n.end+1) - 1
		}
	case y.Value != "":
		n.end = skipValue(r.source, n.open, y.Value)
	}
}

// setFields makes n a mapping of keys and values in turn. Of a repeated key the last one counts, as for kubectl and Helm.
func (n *node) setFields(children []*node) {
	n.kind = kindMapping
	last := map[string]*node{}
	for pair := range slices.Chunk(children, 2) {
		last[pair[0].value] = pair[0]
	}
	for pair := range slices.Chunk(children, 2) {
		key, value := pair[0], pair[1]
		merges := key.value == mergeKey && key.plain
		switch {
		case key.kind == kindMapping:
			n.flaw = cmp.Or(n.flaw, errorAt(key.start, "a key is a mapping; "+templateAdvice))
		case key.kind == kindList:
			n.flaw = cmp.Or(n.flaw, errorAt(key.start, "a key is a list, expected a string"))
		case last[key.value] != key && !merges:
			if key.value == "apiVersion" {
				n.flaw = cmp.Or(n.flaw, errorAt(last[key.value].start, "apiVersion occurs twice: put --- between two objects"))
			}
			continue
		}
		f := field{key.value, key, value}
		n.written = append(n.written, f)
		if !merges {
			n.fields = append(n.fields, f)
			continue
		}
		merged := value.items
		if value.kind != kindList {
			merged = []*node{value}
		}
		var inherited []field
		for _, m := range merged {
			if m.kind != kindMapping {
				n.flaw = cmp.Or(n.flaw, errorAt(m.start, "the value of << is %s, expected a mapping", m.kind))
			}
			inherited = append(inherited, m.fields...)
		}
		n.inherited = append(inherited, n.inherited...)
	}
	for _, f := range n.inherited {
		if last[f.name] == nil {
			last[f.name] = f.key
			n.fields = append(n.fields, f)
		}
	}
}

// skipSpace returns the offset of the next character that is neither space nor in a comment.
func skipSpace(s string, i int) (next int) {
	for {
		i = len(s) - len(strings.TrimLeft(s[i:], spaces))
		if i == len(s) || s[i] != '#' {
			return i
		}
		i = lineEnd(s, i)
	}
}

func skipQuoted(s string, open int) (end int) {
	for i := open + 1; i < len(s); i++ {
		switch {
		case s[open] == '"' && s[i] == '\\', s[open] == '\'' && strings.HasPrefix(s[i:], "''"):
			i++
		case s[i] == s[open]:
			return i + 1
		}
	}
	return len(s)
}

// skipValue returns the end of a scalar without escapes, whose text differs from its value only in space.
func skipValue(s string, i int, value string) (end int) {
	for _, c := range value {
		if !strings.ContainsRune(spaces, c) {
			i = min(i+max(0, strings.IndexRune(s[i:], c))+utf8.RuneLen(c), len(s))
		}
	}
	return i
}

func lineStart(s string, i int) (offset int) { return strings.LastIndexByte(s[:i], '\n') + 1 }

// lineEnd returns the offset after the next line break.
func lineEnd(s string, i int) (offset int) {
	if n := strings.IndexByte(s[min(i, len(s)):], '\n'); n >= 0 {
		return i + n + 1
	}
	return len(s)
}
