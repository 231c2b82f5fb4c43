package inject

import (
	"cmp"
	"slices"
	"strings"
)

// textEditor finds the changes to the text of a document that give it another value.
type textEditor struct {
	renderStyle
	source string
	edits  []edit
	// changed has the new values of anchors.
	changed map[*node]*node
}

type edit struct {
	start, end int
	text       string
}

// rewriteDocument returns the text of d, whose value is old, with the value want. It parses the result, and fails
// unless that has exactly this value.
func rewriteDocument(d document, old, want *node, newline string) (string, error) {
	e := textEditor{source: d.text, changed: map[*node]*node{}}
	e.renderStyle = renderStyle{json: old.flow && d.text[old.written[0].key.start] == '"', step: "  "}
	e.changeValue(old, want, nil, old.flow)
	result := document{text: applyEdits(d.text, e.edits, newline), json: d.json}
	if got, err := result.parseAnySize(); err != nil || !equal(got, want) {
		return "", errorAt(old.start, "cannot edit this object without changing something else: write it without anchors, merge keys, tags and explicit keys (?)")
	}
	return result.text, nil
}

func applyEdits(source string, edits []edit, newline string) string {
	// Of two insertions at one place, the inner one was made first.
	slices.SortStableFunc(edits, func(a, b edit) int { return cmp.Or(a.start-b.start, a.end-b.end) })
	var b strings.Builder
	done := 0
	for _, e := range edits {
		b.WriteString(source[done:max(done, e.start)])
		b.WriteString(strings.ReplaceAll(e.text, "\n", newline))
		done = max(done, e.end)
	}
	return b.String() + source[done:]
}

func (e *textEditor) replaceText(start, end int, text string) {
	e.edits = append(e.edits, edit{start, end, text})
}

// spacesToColumnOf returns spaces up to the column of an offset.
func (e *textEditor) spacesToColumnOf(offset int) string {
	return strings.Repeat(" ", offset-lineStart(e.source, offset))
}

// leadingSpace returns the space before an offset, if nothing else precedes it on its line.
func (e *textEditor) leadingSpace(offset int) (space string, startsLine bool) {
	before := strings.TrimRight(e.source[:offset], " \t")
	return e.source[len(before):offset], strings.HasSuffix(before, "\n")
}

// changeValue edits old, which is the value of key, or an item if that is nil.
func (e *textEditor) changeValue(old, want, key *node, inFlow bool) {
	if old == want {
		e.protectFromAnchorChanges(old)
		return
	}
	if old.anchor != "" {
		e.changed[old] = want
	}
	switch {
	case old.target != nil:
		e.changeAlias(old, want)
	case want.from != old || want.kind != old.kind || !old.flow && !isBlock(want):
		e.replaceValue(old, want, key, inFlow)
	case old.kind == kindMapping:
		e.changeMapping(old, want, key)
	default:
		e.changeList(old, want, key)
	}
}

// replaceValue writes a value anew.
func (e *textEditor) replaceValue(old, want, key *node, inFlow bool) {
	line := e.renderInline(want)
	if want.kind == kindNull && want.spelling == "" && !e.json {
		line = ""
	}
	switch empty := old.start == old.end; {
	case inFlow || key == nil || !empty && (old.flow || !isBlock(old)):
		e.replaceText(old.start, old.end, line)
	case empty && isBlock(want):
		end := lineEnd(e.source, old.end)
		e.replaceText(end, end, e.renderBlock(want, e.spacesToColumnOf(key.start)+e.step))
	case empty:
		e.replaceText(old.start, old.end, " "+line)
	default:
		colon := min(skipSpace(e.source, key.end)+1, len(e.source))
		e.replaceText(colon, colon, strings.TrimRight(" "+line, " "))
		e.replaceText(lineEnd(e.source, colon), lineEnd(e.source, old.end), "")
	}
}

// entrySpan is the text of a field or an item.
type entrySpan struct {
	start, end int
	deleted    bool
}

func (e *textEditor) changeMapping(old, want, key *node) {
	if key != nil && len(old.written) > 0 {
		outer, keyIsFirst := e.leadingSpace(key.start)
		if inner, first := e.leadingSpace(old.written[0].key.start); first && keyIsFirst && len(inner) > len(outer) {
			e.step = inner[len(outer):]
		}
	}
	wanted, had, written := fieldsByName(want.fields), fieldsByName(old.fields), fieldsByName(old.written)
	var entries []entrySpan
	for _, f := range old.written {
		value := wanted[f.name]
		// A field that only overrode a merge key is not needed any more.
		deleted := f.name != mergeKey && (value == nil || value != f.value && equal(value, findField(old.inherited, f.name)))
		if !deleted {
			if value != nil {
				e.changeValue(f.value, value, f.key, old.flow)
			} else {
				e.protectMergeKey(f.value, old, want)
			}
		}
		entries = append(entries, entrySpan{f.key.start, f.value.end, deleted})
	}
	added := &node{kind: kindMapping}
	for _, f := range want.fields {
		if written[f.name] == nil && f.value != had[f.name] {
			added.fields = append(added.fields, f)
		}
	}
	e.changeEntries(old, entries, added)
}

// changeList deletes and changes items, and adds items at the end.
func (e *textEditor) changeList(old, want, key *node) {
	var entries []entrySpan
	rest, dash := want.items, old.open
	for _, item := range old.items {
		deleted := len(rest) == 0 || rest[0].parsedOriginal() != item
		if !deleted {
			e.changeValue(item, rest[0], nil, old.flow)
			rest = rest[1:]
		}
		if old.flow {
			dash = item.start
		}
		entries = append(entries, entrySpan{dash, item.end, deleted})
		dash = skipSpace(e.source, item.end)
	}
	if key != nil && !old.flow {
		e.listStep = strings.TrimPrefix(e.spacesToColumnOf(old.open), e.spacesToColumnOf(key.start))
	}
	e.changeEntries(old, entries, listOf(rest...))
}

// changeEntries deletes entries of a collection, and appends those of added.
func (e *textEditor) changeEntries(old *node, entries []entrySpan, added *node) {
	if old.flow {
		e.changeFlowEntries(old, entries, added)
		return
	}
	for i, x := range entries {
		if !x.deleted {
			continue
		}
		if margin, first := e.leadingSpace(x.start); first || i == len(entries)-1 {
			e.replaceText(x.start-len(margin), lineEnd(e.source, x.end), "")
		} else { // it follows a dash, and the next entry takes its place
			e.replaceText(x.start, entries[i+1].start, "")
		}
	}
	if isBlock(added) {
		end := lineEnd(e.source, old.end)
		e.replaceText(end, end, e.renderBlock(added, e.spacesToColumnOf(entries[0].start)))
	}
}

func (e *textEditor) changeFlowEntries(old *node, entries []entrySpan, added *node) {
	kept := false
	for i, x := range entries {
		switch {
		case !x.deleted:
			kept = true
		case kept:
			e.replaceText(entries[i-1].end, x.end, "")
		case i < len(entries)-1:
			e.replaceText(x.start, entries[i+1].start, "")
		default:
			e.replaceText(x.start, x.end, "")
			if next := skipSpace(e.source, x.end); strings.HasPrefix(e.source[next:], ",") {
				e.replaceText(next, next+1, "")
			}
		}
	}
	at, margin, ownLines := old.open+1, "", false
	if len(entries) > 0 {
		last := entries[len(entries)-1]
		at = last.end
		margin, ownLines = e.leadingSpace(last.start)
	}
	separator, render := ", ", e.renderInline
	if ownLines {
		separator, render = ",\n"+margin, func(n *node) string { return e.renderFlow(n, margin) }
	}
	var parts []string
	for _, f := range added.fields {
		parts = append(parts, e.renderKey(f)+": "+render(f.value))
	}
	for _, item := range added.items {
		parts = append(parts, render(item))
	}
	if kept {
		parts = slices.Insert(parts, 0, "")
	}
	e.replaceText(at, at, strings.Join(parts, separator))
}
