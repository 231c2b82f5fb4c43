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
	// These limit the time and memory for input that is much denser than manifests are.
	maxDocuments         = 50_000
	maxValuesPerDocument = 2_000_000
)

// document is a YAML document or a JSON object at an offset of a file.
type document struct {
	text   string
	offset int
	json   bool
}

func (d document) parse() (*node, error) {
	if d.json {
		return parseJSON(d.text)
	}
	if err := checkUTF8(d.text); err != nil {
		return nil, err
	}
	return parseYAML(d.text)
}

var kindLine = regexp.MustCompile(`(?m)^["']?kind["']?: +["']?(\w+)`)

// clearlyHasNoWorkload reports whether the text of a document that cannot be parsed shows that it has no workload.
func (d document) clearlyHasNoWorkload() bool {
	kinds := kindLine.FindAllStringSubmatch(d.text, -1)
	return len(kinds) > 0 && !slices.ContainsFunc(kinds, func(match []string) bool { return isWorkload(match[1]) || strings.HasSuffix(match[1], "List") })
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
	values := 0
	for _, separator := range []string{",", ": ", "- ", "[", "{"} {
		values += strings.Count(d.text, separator)
	}
	if values+strings.Count(d.text, "\n") > maxValuesPerDocument {
		return nil, errorAt(d.offset, "the document has more than %d lines and values: split it", maxValuesPerDocument)
	}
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
		if errors.Is(err, io.EOF) {
			return objects, nil
		} else if err == nil {
			objects = append(objects, document{d.text[end-len(object) : end], d.offset + end - len(object), true})
			continue
		}
		if _, yamlErr := decodeYAML(d.text); yamlErr == nil || len(objects) == 0 && !strings.HasPrefix(d.text[skipSpace(d.text, first+1):], `"`) {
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
