package dataset

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// csvReader makes a JSON object of each row below the header. All values are strings, because 007 or 1,234 may be anything.
type csvReader struct {
	rows *rowReader
	utf8 utf8Converter
	note noteFunc
	// headerRow is the number of the header, and header its cells once it has been read.
	headerRow int
	header    []string
	// isSpaced is true if a space follows each separator of the header. Then it is no part of a value either.
	isSpaced bool
}

func newCSVReader(from *lineReader, note noteFunc) (*csvReader, error) {
	sample, err := readTableSample(from)
	if err != nil {
		return nil, err
	}
	separator, err := sample.findSeparator()
	if err != nil {
		return nil, err
	}
	in := &csvReader{rows: sample.allRows(separator), utf8: utf8Converter{note: note}, note: note}
	if rows := sample.rows(separator); len(rows) > 0 {
		in.headerRow, err = findHeader(rows, sample.declared != 0, note)
	}
	return in, err
}

// findHeader returns the number of the first row that is as wide as most are. The rows above it are a title. It refuses to guess
// where a wrong guess would drop a record.
func findHeader(rows []sampleRow, isSeparatorKnown bool, note noteFunc) (row int, err error) {
	width, _ := commonWidth(rows, filledWidth)
	if len(rows) > 1 && filledWidth(rows[0].cells) == 1 && len(rows[0].cells) > 1 { // the rows may leave their last cells empty
		width = max(width, filledWidth(rows[1].cells))
	}
	i := slices.IndexFunc(rows, func(r sampleRow) bool { return filledWidth(r.cells) >= width })
	header := rows[i]
	if i+1 < len(rows) && rows[i+1].row > header.row+1 {
		note("line %d is taken as the header, although an empty line follows; if it is a title, delete it", header.line)
	}
	if i == 0 {
		return header.row, nil
	}
	if wide := slices.DeleteFunc(slices.Clone(rows[:i]), func(r sampleRow) bool { return filledWidth(r.cells) < 2 }); len(wide) > 2 {
		return 0, fmt.Errorf("lines %d and %d could each begin a table: delete what is not part of yours", wide[0].line, header.line)
	}
	above := rows[i-1]
	// "name" above "Doe, Jane" may be a table with one column, and "text," a header that lacks a name.
	mayBeOneColumn := !isSeparatorKnown && len(above.cells) == 1 && (!strings.Contains(above.cells[0], " ") || strings.HasPrefix(header.cells[1], " "))
	if above.row == header.row-1 && (filledWidth(above.cells) > 1 || width == 2 || mayBeOneColumn) {
		return 0, fmt.Errorf("line %d has fewer cells than the rows below it, so it could be a title or the header: put an empty line below a title, name each column, and quote cells that contain the separator", above.line)
	}
	note("line %d is the header, and the lines above it are skipped as a title", header.line)
	return header.row, nil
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
		switch {
		case err != nil:
			return record{}, err
		case r.line < in.headerRow || filledWidth(cells) == 0:
		case (in.isSpaced || in.header == nil) && slices.ContainsFunc(cells, func(cell string) bool { return strings.HasPrefix(cell, ` "`) }):
			return record{}, fmt.Errorf("line %d has a space between a separator and a quote, so the quote could be text: remove these spaces", line)
		case in.header == nil:
			in.header = cells
			in.isSpaced = len(cells) > 1 && !slices.ContainsFunc(cells[1:], func(name string) bool { return !strings.HasPrefix(name, " ") })
			if err := checkHeader(cells, line); err != nil {
				return record{}, err
			}
		case len(cells) > 1 && slices.Equal(cells, in.header):
			in.note("line %d repeats the header; such lines are skipped", line)
		case len(cells) < filledWidth(in.header) || filledWidth(cells) > len(in.header):
			return record{}, fmt.Errorf("line %d has %d cells instead of the %d of the header: correct or delete the line, and quote cells that contain %q or a line break", line, len(cells), len(in.header), in.rows.separator)
		default:
			return record{line: r.line, body: in.object(cells), isValue: true}, nil
		}
	}
}

func checkHeader(cells []string, line int) error {
	if cells[0] != "" && strings.Trim(strings.Join(cells, ""), "0123456789.,+- ") == "" {
		return fmt.Errorf("line %d should be the header, but has only numbers: add a line with the names of the columns", line)
	}
	seen := map[string]bool{}
	for i := range cells {
		name := columnName(cells, i)
		if seen[name] {
			return fmt.Errorf("line %d: the header has two columns named %.64q: rename one", line, name)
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
