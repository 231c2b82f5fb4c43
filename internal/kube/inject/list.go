package inject

import (
	"encoding/json/jsontext"
	"errors"
	"regexp"
	"slices"
	"strings"
)

// itemType returns the apiVersion and kind that the items of a list have unless they name their own.
func itemType(apiVersion, kind string) (itemVersion, itemKind string, isList bool) {
	itemKind, isList = strings.CutSuffix(kind, "List")
	isPlain := itemKind == "" && apiVersion == "v1"
	return strings.TrimPrefix(apiVersion, "v1"), itemKind, isList && (isPlain || apiVersion == "apps/v1")
}

// largeList is a List that is too large to be parsed at once, so each of its items is a document.
type largeList struct {
	document
	itemVersion, itemKind string
	// items have their offsets in the file. In YAML, each begins with the line of its dash. There is at most one too many.
	items []document
}

func splitLargeList(d document) (list largeList, found bool) {
	if !d.isTooLarge() {
		return list, false
	}
	list.document = d
	if d.json {
		list.items = splitJSONItems(d)
	} else {
		list.items = splitYAMLItems(d)
	}
	if len(list.items) == 0 {
		return list, false
	}
	if len(list.items) > maxDocuments {
		return list, true
	}
	first, last := list.items[0], list.items[len(list.items)-1]
	frame := document{text: d.text[:first.offset-d.offset] + d.text[last.offset-d.offset+len(last.text):], json: d.json}
	o, err := frame.parse()
	if err != nil || o.get("items") == nil || isBlock(o.get("items")) {
		return list, false
	}
	list.itemVersion, list.itemKind, found = itemType(o.get("apiVersion").String(), o.get("kind").String())
	return list, found
}

var (
	itemsLine = regexp.MustCompile(`(?m)^items: *(#.*)?\r?\n`)
	// dashPattern matches the start of an item.
	dashPattern = regexp.MustCompile(`^ *-( +|\r?\n)`)
)

// splitYAMLItems cuts at the dashes below items. A cut within quotes or brackets leaves an item that cannot be parsed.
func splitYAMLItems(d document) (items []document) {
	key := itemsLine.FindStringIndex(d.text)
	if key == nil {
		return nil
	}
	offset, dashColumn := key[1], 0
	for line := range strings.Lines(d.text[offset:]) {
		column := len(line) - len(strings.TrimLeft(line, " "))
		isInItem := len(items) > 0 && column > dashColumn
		if !isInItem && skipSpace(line, 0) < len(line) {
			dash := dashPattern.FindString(line)
			if dash == "" || len(items) > 0 && column != dashColumn || len(items) > maxDocuments {
				break
			}
			dashColumn = column
			items = append(items, document{offset: d.offset + offset, indent: len(dash)})
		}
		offset += len(line)
		if len(items) > 0 {
			last := &items[len(items)-1]
			last.text = d.text[last.offset-d.offset : offset]
		}
	}
	return items
}

// splitJSONItems needs a valid object.
func splitJSONItems(d document) (items []document) {
	decoder := jsontext.NewDecoder(strings.NewReader(d.text), jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	_, err := decoder.ReadToken()
	for err == nil && decoder.PeekKind() == '"' {
		name, _ := decoder.ReadToken()
		if name.String() == "items" && decoder.PeekKind() == '[' {
			break
		}
		err = decoder.SkipValue()
	}
	_, err = decoder.ReadToken()
	for err == nil && decoder.PeekKind() != ']' && len(items) <= maxDocuments {
		var value jsontext.Value
		value, err = decoder.ReadValue()
		if end := int(decoder.InputOffset()); err == nil {
			items = append(items, document{text: d.text[end-len(value) : end], offset: d.offset + end - len(value), json: true})
		}
	}
	return items
}

// processLargeList is processDocument for one item after the other.
func (r *injector) processLargeList(list largeList, newline string) (newText string, _ error) {
	if len(list.items) > maxDocuments {
		return "", errorAt(list.items[maxDocuments].offset-list.offset, "the List has more than %d items: split it", maxDocuments)
	}
	var edits []edit
	for _, item := range list.items {
		start := item.offset - list.offset
		text, err := r.processItem(item, list, newline)
		if p, ok := errors.AsType[*offsetError](err); ok {
			p.offset += start
			if strings.Contains(p.message, "unknown anchor") {
				p.message += "; in a List of this size, an item may use no anchors of other items"
			}
		}
		if err != nil {
			return "", err
		}
		edits = append(edits, edit{start, start + len(item.text), text})
	}
	return applyEdits(list.text, edits, "\n"), nil
}

func (r *injector) processItem(item document, list largeList, newline string) (newText string, _ error) {
	old, err := r.parseOrSkip(item)
	if err != nil || old == nil {
		return item.text, err
	}
	process := r.processObject
	if !item.json { // with its dash, the item is a list
		process = r.processItems
	}
	want, err := process(old, list.itemVersion, list.itemKind)
	if err != nil || want == old {
		return item.text, err
	}
	return rewriteDocument(item, old, want, newline)
}

// processItems returns the new value of a list of objects.
func (r *injector) processItems(list *node, apiVersion, kind string) (_ *node, err error) {
	items := slices.Clone(list.list())
	for i, item := range items {
		items[i], err = r.processObject(item, apiVersion, kind)
		if err != nil {
			return nil, err
		}
	}
	return list.withItems(items), nil
}
