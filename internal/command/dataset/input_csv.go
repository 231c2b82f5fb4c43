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

const columnsAdvice = "if the file has no header, name its columns with --columns"

// csvReader makes a JSON object of each row below the header. All values are strings, because 007 or 1,234 may be anything.
type csvReader struct {
	rows *rowReader
	utf8 utf8Converter
	note noteFunc
	// The rows above headerRow are skipped. header has the names of the columns once they are known.
	headerRow int
	header    []string
	// isSpaced is true if a space follows each separator of the header. Then it is no part of a value either.
	isSpaced bool
}

func newCSVReader(from *lineReader, format Format, columns []string, note noteFunc) (*csvReader, error) {
	sample, err := readTableSample(from)
	if err != nil {
		return nil, err
	}
	sample.allowBareQuotes = format != formatVotedCSV
	in := &csvReader{utf8: utf8Converter{note: note}, note: note, header: columns}
	var separator byte
	switch {
	case format == formatVotedCSV:
		separator, in.headerRow, err = sample.findVotedLayout(note)
	case columns == nil:
		separator, in.headerRow, err = sample.findLayout(note)
	default:
		separator, err = sample.separatorForColumns(len(columns))
		if sample.declared != 0 {
			in.headerRow = 2
		}
		note("the columns are %s", listColumns(columns))
	}
	in.rows = sample.allRows(separator)
	return in, err
}

func (in *csvReader) next() (record, error) {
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
		case r.line < in.headerRow || filledWidth(cells) == 0:
		case (in.isSpaced || in.header == nil) && slices.ContainsFunc(cells, func(cell string) bool { return strings.HasPrefix(cell, ` "`) }):
			return record{}, fmt.Errorf("line %d has a space between a separator and a quote, so the quote could be text: remove these spaces", line)
		case in.header == nil && in.rows.bareQuoteLine > line && strings.HasPrefix(cells[0], `"`): // this table does quote its cells
			return record{}, fmt.Errorf("line %d: %w", in.rows.bareQuoteLine, errOpenQuote)
		case in.header == nil:
			in.header = cells
			in.isSpaced = len(cells) > 1 && !slices.ContainsFunc(cells[1:], func(name string) bool { return !strings.HasPrefix(name, " ") })
			if err := checkHeader(cells, line); err != nil {
				return record{}, err
			}
			in.note("line %d names the columns %s; %s", line, listColumns(cells), columnsAdvice)
		case len(cells) > 1 && slices.Equal(cells, in.header):
			in.note("line %d repeats the header; such lines are skipped", line)
		case filledWidth(cells) > len(in.header):
			return record{}, fmt.Errorf("line %d has %d cells, but the table has %d columns: correct or delete the line, and quote cells that contain %q or a line break", line, len(cells), len(in.header), in.rows.separator)
		case len(cells) < filledWidth(in.header) && in.rows.bareQuoteLine > 0 && bytes.Count(text, []byte(`"`))%2 == 1:
			return record{}, fmt.Errorf(`line %d may be part of a cell in quotes, but line %d has a " as text: correct one of them`, line, in.rows.bareQuoteLine)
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
	if line := in.rows.bareQuoteLine; line > 0 {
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

func checkHeader(cells []string, line int) error {
	if cells[0] != "" && strings.Trim(strings.Join(cells, ""), "0123456789.,+- ") == "" {
		return fmt.Errorf("line %d should be the header, but has only numbers: %s", line, columnsAdvice)
	}
	seen := map[string]bool{}
	for i := range cells {
		name := columnName(cells, i)
		if seen[name] {
			return fmt.Errorf("line %d: the header has two columns named %.64q: rename one; %s", line, name, columnsAdvice)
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
			in.note("the header in row %d has a column without a name, which becomes %q; a header must be one row", in.headerRow, columnName(in.header, i))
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
