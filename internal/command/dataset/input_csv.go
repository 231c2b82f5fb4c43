package dataset

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	headerLineAdvice = "to choose the header, use --header-line N"
	headerAdvice     = headerLineAdvice + "; if the file has no header, name its columns with --columns, or use --format lines"
	// maxListedColumns keeps a note about the columns to a few lines.
	maxListedColumns = 20
)

var errSpaceBeforeQuote = errors.New("a space between a separator and a quote, so the quote could be text: remove these spaces, or add --quotes text")

// csvReader makes a JSON object of each row below the header. All values are strings, because 007 or 1,234 may be anything.
type csvReader struct {
	rows  *rowReader
	older *version4Converter
	note  noteFunc
	// header has the names of the columns once they are known.
	header []string
	layout *tableLayout
	// advice ends the messages that a wrong header can cause. It is empty with --columns.
	advice string
	// isSpaced is true if a space follows each separator of the header. Then it is no part of a value either.
	isSpaced bool
	// quotedLine is the first in which quotes between tabs have enclosed a cell, or 0.
	quotedLine int
}

func newCSVReader(from *lineReader, o *inputOptions, note noteFunc) (*csvReader, error) {
	sample, err := readTableSample(from, o)
	if err != nil {
		return nil, err
	}
	o.forgetOutdatedLayout(sample)
	if o.layout == nil {
		source := sample.fingerprint(len(sample.lines))
		layout, err := sample.findLayout(o)
		if err != nil {
			return nil, err
		}
		layout.Source, o.layout = source, layout
	}
	line := o.layout.HeaderLine
	switch {
	case o.headerLine > 0 && o.headerLine != line:
		return nil, otherHeaderError(o.headerLine)
	case o.columns != nil:
		note("the columns are %s", listColumns(o.columns))
	case line > sample.firstLine() && !o.layout.IsChosen:
		note("line %d is the header, and the lines above it are skipped as a title; %s", line, headerLineAdvice)
	}
	_, sample = sample.cut(line)
	if len(sample.lines) == 0 {
		err = sample.readFrom(line)
	}
	return sample.csvReader(o.layout, o, note), err
}

// csvReader needs a sample that begins with the header.
func (s tableSample) csvReader(layout *tableLayout, o *inputOptions, note noteFunc) *csvReader {
	rows := &rowReader{
		ahead: s.lines, rest: s.rest, separator: layout.Separator, row: layout.HeaderRow - 1,
		quoteMode: layout.quoteMode, quotesAreText: o.Quotes == QuotesText, checksQuotes: o.checksQuotes(),
	}
	return &csvReader{rows: rows, older: o.converter(note), note: note, header: o.columns, layout: layout}
}

func (in *csvReader) next() (record, error) {
	r, err := in.nextObject()
	isAboutQuotes := errors.Is(err, errOpenQuote) || errors.Is(err, errSpaceBeforeQuote)
	if isAboutQuotes && in.header == nil {
		err = fmt.Errorf("%w; %s", err, headerLineAdvice)
	}
	return r, err
}

func (in *csvReader) nextObject() (record, error) {
	for {
		r, err := in.rows.next()
		if err != nil || r.tooLong {
			return r, err
		}
		line := in.rows.firstLine
		text, err := in.older.convert(r.body, line)
		if err != nil {
			return record{}, err
		}
		cells, err := in.rows.cells(text)
		if err == nil {
			err = in.checkBareQuotes(text)
		}
		switch {
		case err != nil:
			return record{}, err
		case filledWidth(cells) == 0:
		case in.hasSpaceBeforeQuote(cells):
			return record{}, fmt.Errorf("line %d has %w", line, errSpaceBeforeQuote)
		case in.header == nil && in.rows.BareQuoteLine > line && strings.HasPrefix(cells[0], `"`): // this table does quote its cells
			return record{}, fmt.Errorf("line %d: %w", in.rows.BareQuoteLine, errOpenQuote)
		case in.header == nil:
			in.header, in.advice = cells, "; "+headerLineAdvice
			in.isSpaced = len(cells) > 1 && !slices.ContainsFunc(cells[1:], func(name string) bool { return !strings.HasPrefix(name, " ") })
			if err := checkHeader(cells, line); err != nil {
				return record{}, err
			}
			in.note("line %d names the columns %s; %s", line, listColumns(cells), headerAdvice)
		case len(cells) > 1 && slices.Equal(cells, in.header):
			in.note("line %d repeats the header; such lines are skipped%s", line, in.advice)
		case len(in.header) > 1 && string(text) == "```":
			return record{}, fmt.Errorf("line %d is a code fence of Markdown: remove it, and the one at the start", line)
		case filledWidth(cells) > len(in.header):
			return record{}, fmt.Errorf("line %d has %d cells, but the table has %d columns: correct or delete the line, and quote cells that contain %q or a line break%s", line, len(cells), len(in.header), in.rows.separator, in.advice)
		case len(cells) < filledWidth(in.header) && in.rows.BareQuoteLine > 0 && bytes.Count(text, []byte(`"`))%2 == 1:
			return record{}, fmt.Errorf(`line %d may be part of a cell in quotes, but line %d has a " as text: correct one of them, or add --quotes text`, line, in.rows.BareQuoteLine)
		default:
			if missing := filledWidth(in.header) - len(cells); missing > 0 {
				in.note("line %d has only %d of %d cells; the missing cells of such rows are sent as empty", line, len(cells), len(cells)+missing)
				cells = append(cells, make([]string, missing)...)
			}
			body := in.object(cells)
			return record{line: r.line, body: body, tooLong: body == nil, isValue: true}, nil
		}
	}
}

func (in *csvReader) hasSpaceBeforeQuote(cells []string) bool {
	if in.rows.quotesAreText || in.header != nil && !in.isSpaced {
		return false
	}
	return slices.ContainsFunc(cells, func(cell string) bool { return strings.HasPrefix(cell, ` "`) })
}

// checkBareQuotes refuses a table with tabs whose quotes turn out to be text after an earlier row has lost its own.
func (in *csvReader) checkBareQuotes(row []byte) error {
	switch line := in.rows.BareQuoteLine; {
	case line > 0 && in.quotedLine > 0 && in.rows.checksQuotes:
		return fmt.Errorf(`line %d has a " as text, but line %d has a cell in quotes: correct one of them, or add --quotes text`, line, in.quotedLine)
	case line > 0:
		in.note(`line %d has a " that does not enclose a cell, so quotes are read as text from line %d on`, line, in.rows.firstLine)
	case in.rows.AllowBareQuotes && in.quotedLine == 0:
		if bytes.HasPrefix(row, []byte(`"`)) || bytes.Contains(row, []byte("\t\"")) {
			in.quotedLine = in.rows.firstLine
		}
	}
	return nil
}

func listColumns(header []string) string {
	var names []string
	for i := range min(len(header), maxListedColumns) {
		names = append(names, fmt.Sprintf("%.64q", columnName(header, i)))
	}
	list := strings.Join(names, ", ")
	if more := len(header) - len(names); more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	return list
}

// ParseColumns splits names that are written as a row of a CSV file.
func ParseColumns(row string) ([]string, error) {
	parser := csv.NewReader(strings.NewReader(row))
	parser.TrimLeadingSpace = true
	rows, err := parser.ReadAll()
	if err != nil || len(rows) != 1 || !utf8.ValidString(row) || len(rows[0]) == 1 && row[0] != '"' && strings.ContainsAny(row, separators) {
		return nil, errors.New("expected names with commas between them, such as id,text")
	}
	var names []string
	for i, name := range rows[0] {
		name = strings.TrimSpace(name)
		if name == "" || slices.Contains(names, name) {
			return nil, fmt.Errorf("column %d needs a name of its own", i+1)
		}
		names = append(names, name)
	}
	return names, nil
}

func checkHeader(cells []string, line int) error {
	seen := map[string]bool{}
	for i := range cells {
		name := columnName(cells, i)
		if seen[name] {
			return fmt.Errorf("line %d: the header has two columns named %.64q: rename one; %s", line, name, headerAdvice)
		}
		seen[name] = true
	}
	return nil
}

func columnName(header []string, i int) string {
	if name := strings.TrimSpace(header[i]); name != "" {
		return name
	}
	return fmt.Sprint("column", i+1)
}

// object keeps the order of the columns. It omits an empty cell whose column has no name.
// It returns nil for an object that would be longer than maxLineSize.
func (in *csvReader) object(cells []string) []byte {
	size := escapedSize(in.header) + escapedSize(cells)
	if size > maxLineSize {
		return nil
	}
	text := bytes.NewBuffer(make([]byte, 0, size+len(`"":"",`)*len(cells)+1))
	text.WriteByte('{')
	encoder := json.NewEncoder(text)
	encoder.SetEscapeHTML(false)
	add := func(value string, end byte) {
		_ = encoder.Encode(value) // a string
		text.Bytes()[text.Len()-1] = end
	}
	for i, cell := range cells[:min(len(cells), len(in.header))] {
		if strings.TrimSpace(in.header[i]) == "" {
			if strings.TrimSpace(cell) == "" {
				continue
			}
			in.note("the header in line %d has a column without a name, which becomes %q; a header must be one row; %s", in.layout.HeaderLine, columnName(in.header, i), headerLineAdvice)
		}
		if in.isSpaced && i > 0 {
			cell = strings.TrimPrefix(cell, " ")
		}
		add(columnName(in.header, i), ':')
		add(cell, ',')
	}
	text.Bytes()[text.Len()-1] = '}'
	return text.Bytes()
}

// escapedSize estimates the size of cells in JSON, where a control character takes up to six bytes.
func escapedSize(cells []string) (size int) {
	for _, cell := range cells {
		size += len(cell)
		for _, c := range []byte(cell) {
			switch {
			case c == '"', c == '\\', c == '\n', c == '\t':
				size++
			case c < ' ':
				size += len(`u0000`)
			}
		}
	}
	return size
}
