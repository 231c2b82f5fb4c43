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
	headerAdvice     = headerLineAdvice + "; if the file has no header, name its columns with --columns"
	titleNote        = "line %d is the header, and the lines above it are skipped as a title; " + headerLineAdvice
)

var errSpaceBeforeQuote = errors.New("a space between a separator and a quote, so the quote could be text: remove these spaces")

// csvReader makes a JSON object of each row below the header. All values are strings, because 007 or 1,234 may be anything.
type csvReader struct {
	rows *rowReader
	utf8 utf8Converter
	note noteFunc
	// header has the names of the columns once they are known.
	header []string
	layout *tableLayout
	// advice ends the messages that a wrong header can cause. It is empty with --columns.
	advice string
	// isSpaced is true if a space follows each separator of the header. Then it is no part of a value either.
	isSpaced bool
}

func newCSVReader(from *lineReader, format Format, table *tableOptions, note noteFunc) (*csvReader, error) {
	sample, err := readTableSample(from)
	if err != nil {
		return nil, err
	}
	table.forgetOutdatedLayout(sample)
	layout := table.layout
	if layout == nil {
		source := sample.fingerprint(len(sample.lines))
		layout, err = sample.findLayout(format, table, note)
		if err != nil {
			return nil, err
		}
		layout.Source, table.layout = source, layout
	}
	if table.headerLine > 0 && table.headerLine != layout.HeaderLine {
		return nil, otherHeaderError(table.headerLine)
	}
	if table.columns != nil {
		note("the columns are %s", listColumns(table.columns))
	}
	_, sample = sample.cut(layout.HeaderLine)
	if len(sample.lines) == 0 {
		err = sample.readFrom(layout.HeaderLine)
	}
	rows := &rowReader{ahead: sample.lines, rest: sample.rest, separator: layout.Separator, row: layout.HeaderRow - 1, quoteMode: layout.quoteMode}
	return &csvReader{rows: rows, utf8: utf8Converter{note: note}, note: note, header: table.columns, layout: layout}, err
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
		text, err := in.utf8.convert(r.body, line)
		if err != nil {
			return record{}, err
		}
		cells, err := in.rows.cells(text)
		in.noteQuotes(cells)
		switch {
		case err != nil:
			return record{}, err
		case filledWidth(cells) == 0:
		case (in.isSpaced || in.header == nil) && slices.ContainsFunc(cells, func(cell string) bool { return strings.HasPrefix(cell, ` "`) }):
			return record{}, fmt.Errorf("line %d has %w", line, errSpaceBeforeQuote)
		case in.header == nil && in.rows.BareQuoteLine > line && strings.HasPrefix(cells[0], `"`): // this table does quote its cells
			return record{}, fmt.Errorf("line %d: %w", in.rows.BareQuoteLine, errOpenQuote)
		case in.header == nil:
			in.header, in.advice = cells, "; "+headerLineAdvice
			in.isSpaced = len(cells) > 1 && !slices.ContainsFunc(cells[1:], func(name string) bool { return !strings.HasPrefix(name, " ") })
			if err := checkHeader(cells, line, in.layout.IsChosen); err != nil {
				return record{}, err
			}
			in.note("line %d names the columns %s; %s", line, listColumns(cells), headerAdvice)
		case len(cells) > 1 && slices.Equal(cells, in.header):
			in.note("line %d repeats the header; such lines are skipped%s", line, in.advice)
		case filledWidth(cells) > len(in.header):
			return record{}, fmt.Errorf("line %d has %d cells, but the table has %d columns: correct or delete the line, and quote cells that contain %q or a line break%s", line, len(cells), len(in.header), in.rows.separator, in.advice)
		case len(cells) < filledWidth(in.header) && in.rows.BareQuoteLine > 0 && bytes.Count(text, []byte(`"`))%2 == 1:
			return record{}, fmt.Errorf(`line %d may be part of a cell in quotes, but line %d has a " as text: correct one of them`, line, in.rows.BareQuoteLine)
		default:
			if missing := filledWidth(in.header) - len(cells); missing > 0 {
				in.note("line %d has only %d of %d cells; the missing cells of such rows are sent as empty", line, len(cells), len(cells)+missing)
				cells = append(cells, make([]string, missing)...)
			}
			return record{line: r.line, body: in.object(cells), isValue: true}, nil
		}
	}
}

// noteQuotes says how quotes between tabs are read, where it matters.
func (in *csvReader) noteQuotes(cells []string) {
	mayBeRows := func(cell string) bool { return strings.Contains(cell, "\n") && strings.Contains(cell, "\t") }
	if line := in.rows.BareQuoteLine; line > 0 {
		in.note(`line %d has a " that does not enclose a cell, so quotes are read as text from line %d on`, line, in.rows.firstLine)
	} else if in.rows.separator == '\t' && slices.ContainsFunc(cells, mayBeRows) {
		in.note("line %d begins a cell in quotes with tabs and line breaks; if these lines are rows, use --format lines", in.rows.firstLine)
	}
}

func listColumns(header []string) string {
	names := make([]string, len(header))
	for i := range header {
		names[i] = fmt.Sprintf("%.64q", columnName(header, i))
	}
	return strings.Join(names, ", ")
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

func checkHeader(cells []string, line int, allowNumbers bool) error {
	if !allowNumbers && cells[0] != "" && strings.Trim(strings.Join(cells, ""), "0123456789.,+- ") == "" {
		return fmt.Errorf("line %d should be the header, but has only numbers: %s", line, headerAdvice)
	}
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
func (in *csvReader) object(cells []string) []byte {
	text := bytes.NewBufferString("{")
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
