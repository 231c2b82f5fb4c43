package dataset

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// The separator and the header are found in the first sampleLines lines, or sampleBytes. A pipe must deliver these before
// the first call.
const (
	sampleLines = 1000
	sampleBytes = 1 << 20
)

// tableSample is the beginning of a CSV file.
type tableSample struct {
	lines []record
	rest  *lineReader // nil if there is none
	// declared is the separator of --separator or of a first line such as sep=; or 0. hasSepLine is true with such a line.
	declared   byte
	hasSepLine bool
	quotes     Quotes
	// allowBareQuotes is that of a rowReader for tabs.
	allowBareQuotes bool
}

func readTableSample(from *lineReader, o *inputOptions) (tableSample, error) {
	s := tableSample{rest: from, quotes: o.Quotes}
	if err := s.readFrom(1); err != nil {
		return s, err
	}
	if len(s.lines) > 0 && len(s.lines[0].body) < sampleBytes {
		rest, found := strings.CutPrefix(strings.ToLower(strings.Trim(string(s.lines[0].body), `"`)), "sep=")
		if found && rest != "" && strings.Trim(rest[1:], ",; \t") == "" {
			s.declared, s.hasSepLine = rest[0], true
		}
	}
	if o.Separator != 0 {
		s.declared = o.Separator
	}
	return s, nil
}

// readFrom makes s the sample that begins in a line.
func (s *tableSample) readFrom(line int) error {
	_, *s = s.cut(line)
	size := 0
	for _, r := range s.lines {
		size += len(r.body)
	}
	for s.rest != nil && len(s.lines) < sampleLines && size < sampleBytes {
		switch r, err := s.rest.nextOrBlank(); {
		case err == io.EOF:
			s.rest = nil
		case err != nil:
			return err
		case r.line >= line:
			s.lines, size = append(s.lines, r), size+len(r.body)
		}
	}
	return nil
}

// cut divides s above a line. The rows of each part count from 1, but the lines keep their numbers.
func (s tableSample) cut(line int) (above, below tableSample) {
	i, _ := slices.BinarySearchFunc(s.lines, line, func(r record, line int) int { return r.line - line })
	above, below = s, s
	above.lines, above.rest, below.lines = s.lines[:i], nil, s.lines[i:]
	return above, below
}

// firstLine returns the first that does not declare the separator.
func (s tableSample) firstLine() int {
	if s.hasSepLine {
		return 2
	}
	return 1
}

func (s tableSample) allRows(separator byte) *rowReader {
	in := &rowReader{ahead: s.lines, rest: s.rest, separator: separator, quotesAreText: s.quotes == QuotesText}
	if s.allowBareQuotes && separator == '\t' {
		in.AllowBareQuotes, in.TabsPerLine = true, equalTabs(s.lines)
		trial := *in
		trial.rest, trial.isPartial = nil, s.rest != nil
		for len(trial.ahead) > 0 {
			_, _ = trial.next() // only io.EOF
		}
		in.BareQuoteLine = trial.BareQuoteLine
	}
	return in
}

// rows returns those that are not empty, without a line that declares the separator.
func (s tableSample) rows(separator byte) (all []sampleRow) {
	in := s.allRows(separator)
	in.rest, in.isPartial = nil, s.rest != nil
	for len(in.ahead) > 0 {
		var cells []string
		r, err := in.next()
		if err == io.EOF && in.isPartial && len(all) > 0 { // the sample ends within a cell
			all[len(all)-1].lines += s.lines[len(s.lines)-1].line - in.firstLine + 1
		}
		if err == io.EOF || in.firstLine < s.firstLine() {
			continue
		}
		if err == nil {
			cells, err = in.cells(r.body)
		}
		if filledWidth(cells) > 0 || err != nil {
			followsEmptyRow := len(all) > 0 && in.row > all[len(all)-1].row+1
			lines := 1 + bytes.Count(r.body, []byte("\n"))
			all = append(all, sampleRow{row: in.row, line: in.firstLine, lines: lines, cells: cells, err: err, followsEmptyRow: followsEmptyRow})
		}
	}
	return all
}

// sampleRow is a row that is not empty. It has either cells, or the error that makes it unreadable.
type sampleRow struct {
	// The row begins in line, and takes this many lines.
	row, line, lines int
	cells            []string
	err              error
	followsEmptyRow  bool
}

// hasSeveralCells is also true for a single name after an empty corner, which is how pandas writes one column beside its index.
func (r sampleRow) hasSeveralCells() bool {
	width := filledWidth(r.cells)
	if width <= 2 {
		return width == 2
	}
	return width == len(r.cells) || filledWidth(r.cells[:width-1]) > 0
}

func (r sampleRow) isUndivided() bool { return len(r.cells) == 1 }

// isSpaced reports whether a space follows the first separator, as in a sentence.
func (r sampleRow) isSpaced() bool { return len(r.cells) > 1 && strings.HasPrefix(r.cells[1], " ") }

func (r sampleRow) hasDigits() bool {
	return slices.ContainsFunc(r.cells, func(cell string) bool { return strings.ContainsFunc(cell, unicode.IsDigit) })
}

// beginsInLowerCase is true for many headers, and for few titles.
func (r sampleRow) beginsInLowerCase() bool {
	first, _ := utf8.DecodeRuneInString(strings.Join(r.cells, ""))
	return unicode.IsLower(first)
}

// fillsUnnamedColumn ignores the first column, which many tables leave without a name.
func (r sampleRow) fillsUnnamedColumn(header sampleRow) bool {
	for i := 1; i < len(r.cells); i++ {
		isNamed := i < len(header.cells) && !isEmptyCell(header.cells[i])
		if !isNamed && !isEmptyCell(r.cells[i]) {
			return true
		}
	}
	return false
}

// filledWidth counts the cells up to the last that is not empty.
func filledWidth(cells []string) int {
	for len(cells) > 0 && isEmptyCell(cells[len(cells)-1]) {
		cells = cells[:len(cells)-1]
	}
	return len(cells)
}

func isEmptyCell(cell string) bool { return strings.TrimSpace(cell) == "" }
