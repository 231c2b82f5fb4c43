package stack

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// defaultIndent is the indentation of a file that shows none.
const defaultIndent = 2

// NewFunction is an entry to add to a stack file. Its function scales to zero, and has its handler in the folder Name.
type NewFunction struct {
	Name, Lang string
	// Prefix is the registry and account before the name of the image. If it is empty, the function gets that of the
	// last function with a handler.
	Prefix string
}

// AddFunction returns the text of a stack file with one more function, and the name of its image. It only inserts text,
// so that comments and layout stay. data may be empty.
func AddFunction(data []byte, filePath string, f NewFunction) (result []byte, image string, _ error) {
	before, err := parseForEdit(data, filePath)
	if err != nil {
		return nil, "", err
	}
	_, functions := lookup(before, "functions")
	if key, _ := lookup(functions, f.Name); key != nil {
		return nil, "", Position{filePath, key.Line}.Errorf("the function %s exists already: choose another name", f.Name)
	}
	image = f.Name + ":latest"
	if prefix := cmp.Or(f.Prefix, lastPrefix(functions)); prefix != "" {
		image = prefix + "/" + image
	}
	e := newEntry{name: f.Name, lang: f.Lang, image: image}
	result = []byte(e.insertInto(string(data), before))
	if after, err := parseForEdit(result, filePath); err != nil || !hasOnlyAdded(before, after, f.Name) {
		return nil, "", fmt.Errorf("%s: weir cannot add to this file without changing its encoding or layout: save it as UTF-8, with functions: on a line of its own, and each function below it", filePath)
	}
	return result, image, nil
}

// parseForEdit returns the top node, with variables as they are written.
func parseForEdit(data []byte, filePath string) (*yaml.Node, error) {
	p := &parser{path: filePath, file: &File{Path: filePath}}
	root := p.parseDocument(decodeText(data))
	if root == nil {
		return nil, errors.New(strings.Join(p.errs, "\n"))
	}
	if key, _ := lookup(root, "functions"); key == nil && !isNull(root) {
		isStackKey := func(name string) bool { key, _ := lookup(root, name); return key != nil }
		if !isStackKey("provider") && !isStackKey("configuration") {
			return nil, fmt.Errorf("%s has no key functions: add it, or name another stack file with -f", filePath)
		}
	}
	return root, nil
}

// lookup returns the nodes of an entry, or nil. mapping may be nil, or of another kind.
func lookup(mapping *yaml.Node, name string) (key, value *yaml.Node) {
	if mapping == nil || mapping.Kind != yaml.MappingNode {
		return nil, nil
	}
	for pair := range slices.Chunk(mapping.Content, 2) {
		if pair[0].Value == name {
			return pair[0], pair[1]
		}
	}
	return nil, nil
}

// lastPrefix returns what precedes the name in the image of the last function with a handler. It may contain variables.
func lastPrefix(functions *yaml.Node) string {
	if functions == nil {
		return ""
	}
	for _, function := range slices.Backward(functions.Content) {
		_, handler := lookup(function, "handler")
		_, image := lookup(function, "image")
		if handler == nil || image == nil {
			continue
		}
		prefix, _ := path.Split(image.Value)
		if strings.Count(prefix, "{") == strings.Count(prefix, "}") { // otherwise the slash is inside a variable
			return strings.TrimSuffix(prefix, "/")
		}
	}
	return ""
}

// newEntry writes the text of a NewFunction.
type newEntry struct{ name, lang, image string }

// block returns the entry as lines. Its name is indented by indent, and each further level by step more.
func (e newEntry) block(indent, step int, lineEnd string) string {
	var text strings.Builder
	line := func(level int, content string) {
		text.WriteString(strings.Repeat(" ", indent+level*step) + content + lineEnd)
	}
	line(0, scalar(e.name)+":")
	line(1, "lang: "+scalar(e.lang))
	line(1, "handler: ./"+e.name)
	line(1, "image: "+scalar(e.image))
	line(1, "annotations:")
	line(2, `weir/zero: "true"`)
	return text.String()
}

// flow returns the entry as it is written between braces.
func (e newEntry) flow() string {
	return fmt.Sprintf(`%s: {lang: %q, handler: ./%s, image: %q, annotations: {weir/zero: "true"}}`, scalar(e.name), e.lang, e.name, e.image)
}

// scalar adds quotes where YAML needs them.
func scalar(value string) string {
	text, _ := yaml.Marshal(value) // every text has a form
	return strings.TrimSpace(string(text))
}

// insertInto adds the entry to the text of a file with the top node root.
func (e newEntry) insertInto(text string, root *yaml.Node) string {
	lineEnd := "\n"
	if strings.Contains(text, "\r\n") {
		lineEnd = "\r\n"
	}
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += lineEnd
	}
	lines := slices.Collect(strings.Lines(text))
	key, functions := lookup(root, "functions")
	switch {
	case key == nil:
		return text + "functions:" + lineEnd + e.block(defaultIndent, defaultIndent, lineEnd)
	case functions.Line > len(lines): // the lines end in another way
		return text
	case functions.Style&yaml.FlowStyle != 0:
		entry := e.flow()
		if len(functions.Content) > 0 {
			entry += ", "
		}
		line := []rune(lines[functions.Line-1])
		start := min(functions.Column-1, len(line))
		lines[functions.Line-1] = string(line[:start]) + strings.Replace(string(line[start:]), "{", "{"+entry, 1)
		return strings.Join(lines, "")
	}
	indent := key.Column - 1 + defaultIndent
	if len(functions.Content) > 0 {
		indent = functions.Content[0].Column - 1
	}
	entry := e.block(indent, max(1, indent-(key.Column-1)), lineEnd)
	return strings.Join(slices.Insert(lines, endOfBlock(lines, key), entry), "")
}

// endOfBlock returns the number of the last line that is indented further than a key, and belongs to it.
func endOfBlock(lines []string, key *yaml.Node) int {
	end := min(key.Line, len(lines))
	for i := end; i < len(lines); i++ {
		content := strings.TrimLeft(lines[i], " ")
		switch {
		case strings.TrimSpace(content) == "":
		case len(lines[i])-len(content) >= key.Column:
			end = i + 1
		case !strings.HasPrefix(content, "#"):
			return end
		}
	}
	return end
}

// hasOnlyAdded reports whether after has a function, and otherwise the values of before.
func hasOnlyAdded(before, after *yaml.Node, name string) bool {
	_, functions := lookup(after, "functions")
	key, _ := lookup(functions, name)
	if key == nil {
		return false
	}
	i := slices.Index(functions.Content, key)
	functions.Content = slices.Delete(functions.Content, i, i+2)
	_, old := lookup(before, "functions")
	if old == nil { // the key was added at the end
		return slices.EqualFunc(before.Content, after.Content[:len(after.Content)-2], hasSameValues)
	}
	return hasSameValues(before, after)
}

func hasSameValues(a, b *yaml.Node) bool {
	return a.Value == b.Value && slices.EqualFunc(a.Content, b.Content, hasSameValues)
}
