package inject

import (
	"encoding/json"
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	byteOrderMark = "\uFEFF"
	// maxDocuments limits the time for input that is much denser than manifests are. It also applies to the items of a large List.
	maxDocuments = 50_000
	// maxValuesPerDocument limits the memory for what is parsed at once, which is up to 1.5 KB for each value.
	maxValuesPerDocument = 150_000
)

// document is a YAML document or a JSON object at an offset of a file.
type document struct {
	text   string
	offset int
	json   bool
	// indent is the column of the object's keys, if the document is an item of a List in YAML.
	indent int
}

// isTooLarge estimates the number of values without parsing them.
func (d document) isTooLarge() bool {
	values := 0
	for _, separator := range []string{",", ": ", "- ", "? ", "[", "{", "\n"} {
		values += strings.Count(d.text, separator)
	}
	return values > maxValuesPerDocument
}

func (d document) parse() (*node, error) {
	if d.isTooLarge() {
		return nil, errorAt(0, "the document has more than %d lines and values: split it", maxValuesPerDocument)
	}
	return d.parseAnySize()
}

func (d document) parseAnySize() (*node, error) {
	if d.json {
		return parseJSON(d.text)
	}
	if err := checkUTF8(d.text); err != nil {
		return nil, err
	}
	return parseYAML(d.text)
}

var kindLine = regexp.MustCompile(`^([ -]*)["']?kind["']?: +["']?(\w+)`)

// clearlyHasNoWorkload reports whether the text of a document that cannot be parsed shows that it has no workload.
func (d document) clearlyHasNoWorkload() bool {
	var kinds []string
	var object struct{ Kind string }
	if d.json && json.Unmarshal([]byte(d.text), &object) == nil && object.Kind != "" {
		kinds = append(kinds, object.Kind)
	}
	for line := range strings.Lines(d.text) {
		if match := kindLine.FindStringSubmatch(line); match != nil && len(match[1]) == d.indent {
			kinds = append(kinds, match[2])
		}
	}
	return len(kinds) > 0 && !slices.ContainsFunc(kinds, func(kind string) bool { return isWorkload(kind) || strings.HasSuffix(kind, "List") })
}

// checkUTF8 rejects what is not text in UTF-8.
func checkUTF8(source string) error {
	if strings.HasPrefix(source, "\xff\xfe") || strings.HasPrefix(source, "\xfe\xff") {
		return errorAt(0, "the input is UTF-16 or UTF-32: save it as UTF-8")
	}
	for i, c := range source {
		switch {
		case c == utf8.RuneError && !strings.HasPrefix(source[i:], string(utf8.RuneError)):
			return errorAt(i, "the byte %#02x is not valid UTF-8: expected YAML or JSON in UTF-8", source[i])
		case c == '\r' && !strings.HasPrefix(source[i:], "\r\n"):
			return errorAt(i, "a line ends with CR alone: save the input with LF or CRLF")
		case c < ' ' && c != '\t' && c != '\n' && c != '\r':
			return errorAt(i, "the input has the control character %#02x: expected YAML or JSON in UTF-8, not binary data or UTF-16", c)
		}
	}
	return nil
}

// splitDocuments divides a file at the markers --- and ..., and between JSON objects.
func splitDocuments(source string) ([]document, error) {
	var documents []document
	start, offset := 0, 0
	begun, hasContent := false, false // a document also begins with ---
	var err error
	cut := func() {
		if offset > start && err == nil {
			var parts []document
			parts, err = splitJSON(document{text: source[start:offset], offset: start})
			documents = append(documents, parts...)
			if len(documents) > maxDocuments {
				err = errorAt(documents[maxDocuments].offset, "the file has more than %d documents: split it", maxDocuments)
			}
		}
		start, begun, hasContent = offset, false, false
	}
	for line := range strings.Lines(source) {
		if begun && isDocumentMarker(line, "---") {
			cut()
		}
		if !hasContent && strings.HasPrefix(line, byteOrderMark) { // of a file that was appended
			line, offset = line[len(byteOrderMark):], offset+len(byteOrderMark)
			start, begun = offset, false
		}
		offset += len(line)
		if isDocumentMarker(line, "...") {
			if !begun { // nothing to end: the library would reject it
				start = offset
			}
			cut()
		} else if !strings.HasPrefix(line, "%") && skipSpace(line, 0) < len(line) {
			begun = true
			hasContent = hasContent || !isDocumentMarker(line, "---") || skipSpace(line, len("---")) < len(line)
		}
	}
	cut()
	return documents, err
}

func isDocumentMarker(line, marker string) bool {
	rest, found := strings.CutPrefix(line, marker)
	return found && (rest == "" || strings.IndexByte(" \t\r\n", rest[0]) >= 0)
}

// splitJSON returns the JSON objects of which d consists, or else d.
func splitJSON(d document) ([]document, error) {
	first := skipSpace(d.text, 0)
	if isDocumentMarker(d.text[first:], "---") {
		first = skipSpace(d.text, first+len("---"))
	}
	if !strings.HasPrefix(d.text[first:], "{") {
		return []document{d}, nil
	}
	var objects []document
	decoder := json.NewDecoder(strings.NewReader(d.text[first:]))
	for {
		var object json.RawMessage
		err := decoder.Decode(&object)
		end := first + int(decoder.InputOffset())
		if errors.Is(err, io.EOF) || len(objects) > maxDocuments {
			return objects, nil
		} else if err == nil {
			objects = append(objects, document{text: d.text[end-len(object) : end], offset: d.offset + end - len(object), json: true})
			continue
		}
		beginsLikeYAML := len(objects) == 0 && !strings.HasPrefix(d.text[skipSpace(d.text, first+1):], `"`)
		if beginsLikeYAML || !d.isTooLarge() && isYAML(d.text) {
			return []document{d}, nil // YAML in flow style
		}
		// The offsets of a decoder's errors do not count all bytes.
		at := len(d.text)
		if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal([]byte(d.text[end:]), &object)); ok {
			at = end + int(syntax.Offset)
		}
		return nil, errorAt(d.offset+max(at-1, 0), "invalid JSON: %v", err)
	}
}

func isYAML(text string) bool {
	_, err := decodeYAML(text)
	return err == nil
}
