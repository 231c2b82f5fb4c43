package dataset

import (
	"bytes"
	"cmp"
	"fmt"
	"hash/crc32"
)

// otherHeaderError is a --header-line that is not the header of the run that has begun.
type otherHeaderError int

func (line otherHeaderError) Error() string {
	return fmt.Sprintf("the results were begun without --header-line %d: omit the flag, or use another file for --results", int(line))
}

// tableLayout has all that is guessed about a table. The journal stores it, so a run that has begun guesses nothing again,
// unless the lines of Source have changed.
type tableLayout struct {
	// Separator is a byte, and not text, because sep= may declare one that is not UTF-8.
	Separator byte `json:"separator"`
	// The table begins in HeaderLine, which a spreadsheet shows as HeaderRow. With --columns, that is the first record.
	HeaderLine int `json:"headerLine"`
	HeaderRow  int `json:"headerRow"`
	// IsChosen is true if --header-line has named the header.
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
		_, _ = hash.Write(s.lines[lines].body) // a hash never fails
		_, _ = hash.Write([]byte("\n"))
	}
	return sampleFingerprint{lines, hash.Sum32()}
}

// forgetOutdatedLayout keeps only a chosen header line if the table was edited. A spreadsheet in which
// failed records were corrected may have saved it with another separator or other quotes.
func (o *inputOptions) forgetOutdatedLayout(s tableSample) {
	if o.layout == nil || o.layout.Source == s.fingerprint(o.layout.Source.Lines) {
		return
	}
	o.forgetLayout()
}

func (o *inputOptions) forgetLayout() {
	if o.layout != nil && o.layout.IsChosen {
		o.headerLine = cmp.Or(o.headerLine, o.layout.HeaderLine)
	}
	o.layout = nil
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
func (s *tableSample) findLayout(o *inputOptions) (*tableLayout, error) {
	s.allowBareQuotes = o.Quotes == "" && o.olderVersion != 2
	start := *s
	layout, err := s.layoutByRules(o)
	if err != nil {
		layout = nil
	}
	if recovered := start.recoverLayout(layout, o); recovered != nil {
		return recovered, nil
	}
	return layout, err
}

func (s *tableSample) layoutByRules(o *inputOptions) (*tableLayout, error) {
	switch {
	case o.headerLine > 0:
		return s.layoutForHeader(o.headerLine)
	case o.columns != nil:
		separator, err := s.separatorForColumns(len(o.columns))
		return s.layout(separator, s.firstLine(), *s), err
	}
	separator, header, err := s.findHeader()
	return &tableLayout{Separator: separator, HeaderLine: header.line, HeaderRow: header.row, quoteMode: s.allRows(separator).quoteMode}, err
}

// layout returns that of a table which begins in a line of s. The lines of table decide on the quotes.
func (s tableSample) layout(separator byte, line int, table tableSample) *tableLayout {
	title, _ := s.cut(line)
	row := line
	for _, r := range title.rows(separator) {
		row -= r.lines - 1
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
	separator, err := s.separatorForFirstRow(func(cells int) bool { return cells > 1 })
	layout := start.layout(separator, line, *s)
	layout.IsChosen = true
	return layout, err
}

// isEmptyRow is also true for a line of separators, which is how a spreadsheet saves an empty row.
func isEmptyRow(r record) bool { return !r.tooLong && len(bytes.Trim(r.body, separators+" ")) == 0 }
