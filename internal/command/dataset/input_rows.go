package dataset

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// rowReader joins the lines of a CSV file to rows. Package csv cannot do that here: it keeps no row's text, does not end a line
// at CR, and has no limit for a cell whose quote is never closed.
type rowReader struct {
	// ahead has lines that come before those of rest, which may be nil.
	ahead     []record
	rest      *lineReader
	separator byte
	// row is the number of the last row, and firstLine where it began.
	row, firstLine int
	buffer         bufio.Reader
	quoteMode
	// isPartial is true if the input goes on after the last line that this reader gets.
	isPartial bool
}

const (
	separators = ",;\t|"
	// noSeparator is that of a table with one column. No line contains it.
	noSeparator = '\r'
	// maxQuotedLines limits the lines that are kept in case a quote turns out to be text.
	maxQuotedLines = 1 << 20
)

var errOpenQuote = errors.New(`a cell begins with " but does not end with one: close it, and write "" for a " inside it; or send each line as it is with --format lines`)

func (in *rowReader) nextLine() (record, error) {
	switch {
	case len(in.ahead) > 0:
		r := in.ahead[0]
		in.ahead = in.ahead[1:]
		return r, nil
	case in.rest == nil:
		return record{}, io.EOF
	}
	return in.rest.nextOrBlank()
}

func (in *rowReader) next() (record, error) {
	r, err := in.nextLine()
	for in.row++; err == nil && r.isBlank(); in.row++ {
		r, err = in.nextLine()
	}
	if err != nil {
		return record{}, err
	}
	in.firstLine, r.line = r.line, in.row
	if in.BareQuoteLine > 0 {
		return r, nil
	}
	row, lines, err := in.joinLines(r)
	mayBeTitle := !bytes.Contains(r.body, []byte("\t")) // which says nothing about the quotes of the table
	isReadError := err != nil && !errors.Is(err, errOpenQuote)
	if !in.AllowBareQuotes || mayBeTitle || isReadError {
		return row, err
	}
	areRows := len(lines) > 1 && in.TabsPerLine > 0 && equalTabs(lines) == in.TabsPerLine && hasLoneQuote(lines[0]) && hasLoneQuote(lines[len(lines)-1])
	if _, stray := in.scanQuotes(bytes.TrimSuffix(r.body, []byte("\x1a")), false); stray || err != nil || areRows {
		in.BareQuoteLine, in.ahead = in.firstLine, slices.Concat(lines[1:], in.ahead)
		return r, nil
	}
	return row, nil
}

// joinLines adds lines to r until its quotes are closed. With AllowBareQuotes, it also returns the lines, even after errOpenQuote.
func (in *rowReader) joinLines(r record) (row record, lines []record, err error) {
	if in.AllowBareQuotes {
		lines = append(lines, r)
	}
	for open, _ := in.scanQuotes(r.body, false); open; {
		more, err := in.nextLine()
		if err != nil && (err != io.EOF || in.isPartial) {
			return record{}, nil, err
		}
		if err == nil && in.AllowBareQuotes {
			lines = append(lines, more)
		}
		var stray bool
		open, stray = in.scanQuotes(more.body, true)
		if err != nil || stray || more.tooLong || len(r.body) > maxLineSize || len(lines) > maxQuotedLines {
			return record{}, lines, fmt.Errorf("line %d: %w", in.firstLine, errOpenQuote)
		}
		r.body = append(append(r.body, '\n'), more.body...)
	}
	return r, lines, nil
}

// hasLoneQuote reports whether a line has only a quote between two tabs, as in a list of tokens.
func hasLoneQuote(r record) bool { return slices.Contains(strings.Split(string(r.body), "\t"), `"`) }

// equalTabs returns the number of tabs that each line has which is not blank, or 0 if they differ.
func equalTabs(lines []record) (count int) {
	for _, r := range lines {
		if r.isBlank() {
			continue
		}
		n := bytes.Count(r.body, []byte("\t"))
		if n == 0 || count > 0 && n != count {
			return 0
		}
		count = n
	}
	return count
}

// scanQuotes reports whether a line ends inside a quoted cell, and whether a cell goes on after its closing quote.
func (in *rowReader) scanQuotes(line []byte, beginsOpen bool) (open, stray bool) {
	open = beginsOpen
	for i := 0; i < len(line); i++ {
		switch {
		case line[i] != '"':
		case !open:
			open = i == 0 || line[i-1] == in.separator
		case i+1 < len(line) && line[i+1] == '"':
			i++
		default:
			open, stray = false, stray || i+1 < len(line) && line[i+1] != in.separator
		}
	}
	return open, stray
}

// cells splits the last row. A quote inside a cell without quotes is text, as in 5" disk.
func (in *rowReader) cells(row []byte) ([]string, error) {
	row = bytes.TrimSuffix(row, []byte("\x1a"))
	if in.BareQuoteLine > 0 {
		return strings.Split(string(row), "\t"), nil
	}
	if _, stray := in.scanQuotes(row, false); stray {
		return nil, fmt.Errorf("line %d: %w", in.firstLine, errOpenQuote)
	}
	if in.separator == noSeparator {
		cell, isQuoted := strings.CutPrefix(string(row), `"`)
		if isQuoted {
			cell = strings.ReplaceAll(strings.TrimSuffix(cell, `"`), `""`, `"`)
		}
		return []string{cell}, nil
	}
	in.buffer.Reset(bytes.NewReader(row))
	parser := csv.NewReader(&in.buffer)
	parser.Comma, parser.LazyQuotes = rune(in.separator), true
	return parser.Read()
}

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
	// declared is the separator of a first line such as sep=; or 0.
	declared byte
	// allowBareQuotes is that of a rowReader for tabs.
	allowBareQuotes bool
}

// sampleRow is a row that is not empty.
type sampleRow struct {
	row, line int
	cells     []string
}

// cell returns "" for one that the row lacks.
func (r sampleRow) cell(i int) string {
	if i >= len(r.cells) {
		return ""
	}
	return strings.TrimSpace(r.cells[i])
}

func (r sampleRow) lineBreaks() int { return strings.Count(strings.Join(r.cells, ""), "\n") }

func readTableSample(from *lineReader) (s tableSample, err error) {
	s.rest = from
	if err := s.readFrom(1); err != nil {
		return s, err
	}
	if len(s.lines) > 0 {
		if rest, ok := strings.CutPrefix(strings.ToLower(strings.Trim(string(s.lines[0].body), `"`)), "sep="); ok && rest != "" && strings.Trim(rest[1:], ",; \t") == "" {
			s.declared = rest[0]
		}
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

func (s tableSample) allRows(separator byte) *rowReader {
	in := &rowReader{ahead: s.lines, rest: s.rest, separator: separator}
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

// rows returns those that can be read with a separator, without a line that declares it.
func (s tableSample) rows(separator byte) []sampleRow {
	all, _ := s.readRows(separator)
	return all
}

func (s tableSample) readRows(separator byte) (all []sampleRow, unreadable int) {
	in := s.allRows(separator)
	in.rest = nil
	for len(in.ahead) > 0 {
		var cells []string
		r, err := in.next()
		isDeclaration := in.firstLine == 1 && s.declared != 0
		if err == nil && !isDeclaration {
			cells, err = in.cells(r.body)
		}
		if filledWidth(cells) > 0 {
			all = append(all, sampleRow{r.line, in.firstLine, cells})
		} else if errors.Is(err, errOpenQuote) {
			unreadable++
		}
	}
	return all, unreadable
}

// voteOnSeparator returns the one that gives the most rows the same number of cells. A table with one column gets a comma.
func (s tableSample) voteOnSeparator() (best byte, ambiguous error) {
	if s.declared != 0 {
		return s.declared, nil
	}
	best = ','
	bestCount := 0
	for _, separator := range []byte(separators) {
		rows := s.rows(separator)
		width, count := commonWidth(rows, func(cells []string) int { return len(cells) })
		switch {
		case width < 2:
		case count > bestCount:
			best, bestCount, ambiguous = separator, count, nil
		case count == bestCount:
			ambiguous = fmt.Errorf("line %d: both %q and %q could separate the cells: add a first line such as \"sep=;\"; %s", rows[0].line, best, separator, headerLineAdvice)
		}
	}
	return best, ambiguous
}

// commonWidth returns the most frequent width, or of several the largest.
func commonWidth(rows []sampleRow, widthOf func([]string) int) (width, count int) {
	counts := map[int]int{}
	for _, r := range rows {
		w := widthOf(r.cells)
		counts[w]++
		if counts[w] > count || counts[w] == count && w > width {
			width, count = w, counts[w]
		}
	}
	return width, count
}

// filledWidth counts the cells up to the last that is not empty.
func filledWidth(cells []string) int {
	for len(cells) > 0 && strings.TrimSpace(cells[len(cells)-1]) == "" {
		cells = cells[:len(cells)-1]
	}
	return len(cells)
}
