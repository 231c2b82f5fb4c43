package dataset

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
)

// otherHeaderError is a --header-line that is not the header of the run that has begun.
type otherHeaderError int

func (line otherHeaderError) Error() string {
	return fmt.Sprintf("the results were begun without --header-line %d: omit the flag, or use another file for --results", int(line))
}

// tableOptions is what the user or an earlier reading has said about a table.
type tableOptions struct {
	// columns and headerLine are those of Config.
	columns    []string
	headerLine int
	// layout is nil until a reader has found it.
	layout *tableLayout
}

// tableLayout has all that is guessed about a table. The journal stores it, so a run that has begun guesses nothing again,
// unless the lines of Source have changed.
type tableLayout struct {
	// Separator is a byte, and not text, because sep= may declare one that is not UTF-8.
	Separator byte `json:"separator"`
	// The table begins in HeaderLine, which a spreadsheet shows as HeaderRow. With --columns, that is the first record.
	HeaderLine int `json:"headerLine"`
	HeaderRow  int `json:"headerRow"`
	// IsChosen is true if --header-line has named the header, which may then consist of numbers.
	IsChosen bool `json:"isChosen"`
	quoteMode
	// Source identifies the lines from which the layout was guessed.
	Source sampleFingerprint `json:"source"`
}

// sampleFingerprint identifies the first lines of an input.
type sampleFingerprint struct {
	Lines    int    `json:"lines"`
	Checksum uint32 `json:"checksum"`
}

func (s tableSample) fingerprint(maxLines int) sampleFingerprint {
	hash, lines := crc32.NewIEEE(), 0
	for ; lines < min(maxLines, len(s.lines)); lines++ {
		fmt.Fprintf(hash, "%s\n", s.lines[lines].body)
	}
	return sampleFingerprint{lines, hash.Sum32()}
}

// forgetOutdatedLayout keeps only a chosen header line if the table was edited. A spreadsheet in which
// failed records were corrected may have saved it with another separator or other quotes.
func (t *tableOptions) forgetOutdatedLayout(s tableSample) {
	if t.layout == nil || t.layout.Source == s.fingerprint(t.layout.Source.Lines) {
		return
	}
	if t.layout.IsChosen {
		t.headerLine = cmp.Or(t.headerLine, t.layout.HeaderLine)
	}
	t.layout = nil
}

// quoteMode says whether quotes enclose cells. Many programs write tabs between cells and never quote.
type quoteMode struct {
	// With AllowBareQuotes, all quotes are text once a line, the BareQuoteLine, has shown that.
	AllowBareQuotes bool `json:"allowBareQuotes"`
	BareQuoteLine   int  `json:"bareQuoteLine"`
	// TabsPerLine is 0 unless all lines of the sample have the same number.
	TabsPerLine int `json:"tabsPerLine"`
}

// findLayout may read on, and then drops the lines above the header from s.
func (s *tableSample) findLayout(format Format, table *tableOptions, note noteFunc) (*tableLayout, error) {
	s.allowBareQuotes = format != formatVotedCSV
	guess := s.guessHeader
	switch {
	case table.headerLine > 0 && format == FormatCSV: // a run of an older version keeps its guess
		return s.layoutForHeader(table.headerLine)
	case table.columns != nil:
		separator, err := s.separatorForColumns(len(table.columns))
		return s.layout(separator, s.firstLine(), *s), err
	case format == formatVotedCSV:
		guess = s.voteOnHeader
	case format == FormatCSV:
		if separator, header, found := s.headerBelowTitle(); found {
			note(titleNote, header.line)
			return s.layout(separator, header.line, *s), s.checkQuotesAbove(header.line, separator)
		}
	}
	separator, header, err := guess(note)
	if header.line == 0 { // no row is readable, and the reader will say why
		header = sampleRow{row: s.firstLine(), line: s.firstLine()}
	}
	err = cmp.Or(err, s.checkQuotesAbove(header.line, separator))
	return &tableLayout{Separator: separator, HeaderLine: header.line, HeaderRow: header.row, quoteMode: s.allRows(separator).quoteMode}, err
}

// firstLine returns the first that does not declare the separator.
func (s tableSample) firstLine() int {
	if s.declared != 0 {
		return 2
	}
	return 1
}

// checkQuotesAbove refuses a row above a guessed header that cannot be read, because it may be the real header.
func (s tableSample) checkQuotesAbove(line int, separator byte) error {
	in := s.allRows(separator)
	in.rest = nil
	for len(in.ahead) > 0 && in.ahead[0].line < line {
		r, err := in.next()
		if err == nil {
			_, err = in.cells(r.body)
		}
		if errors.Is(err, errOpenQuote) {
			return fmt.Errorf("%w; %s", err, headerLineAdvice)
		}
	}
	return nil
}

// layout returns that of a table which begins in a line of s. The lines of table decide on the quotes.
func (s tableSample) layout(separator byte, line int, table tableSample) *tableLayout {
	title, _ := s.cut(line)
	row := line
	for _, r := range title.rows(separator) {
		row -= r.lineBreaks()
	}
	return &tableLayout{Separator: separator, HeaderLine: line, HeaderRow: row, quoteMode: table.allRows(separator).quoteMode}
}

// layoutForHeader is for --header-line. Of the lines above, only sep= counts.
func (s *tableSample) layoutForHeader(line int) (*tableLayout, error) {
	start := *s
	if err := s.readFrom(line); err != nil {
		return nil, err
	}
	if len(s.lines) == 0 {
		return nil, fmt.Errorf("--header-line %d: the input ends before that line", line)
	}
	if line < s.firstLine() || isEmptyRow(s.lines[0]) {
		return nil, fmt.Errorf("--header-line %d: that line names no columns; count all lines from 1, as a text editor does", line)
	}
	separator, err := s.separatorForHeader()
	layout := start.layout(separator, line, *s)
	layout.IsChosen = true
	return layout, err
}

// isEmptyRow is also true for a line of separators, which is how a spreadsheet saves an empty row.
func isEmptyRow(r record) bool { return !r.tooLong && len(bytes.Trim(r.body, separators+" ")) == 0 }

// separatorForHeader returns the separator of a sample whose first line is the header.
func (s tableSample) separatorForHeader() (byte, error) {
	inHeader := slices.DeleteFunc([]byte(separators), func(separator byte) bool {
		rows := s.rows(separator)
		return len(rows) == 0 || rows[0].row > 1 || len(rows[0].cells) == 1
	})
	switch {
	case s.declared != 0:
		return s.declared, nil
	case len(inHeader) == 0:
		return noSeparator, nil
	case len(inHeader) == 1:
		return inHeader[0], nil
	}
	return s.findSeparator()
}
