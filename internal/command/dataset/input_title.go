package dataset

import (
	"bytes"
	"slices"
	"strings"
)

// headerBelowTitle finds the one title that guessHeader takes for a header without its last name: "Acme,Sales,Confidential,"
// above a blank line and "product,Q1,Q2,Q3". A wider rule would drop the first record of valid tables.
func (s tableSample) headerBelowTitle() (separator byte, header sampleRow, found bool) {
	separator, title, err := s.guessHeader(func(string, ...any) {})
	rows := s.rows(separator)
	if err != nil || len(rows) < 3 || rows[0].line != title.line {
		return 0, header, false
	}
	header, records := rows[1], rows[2:]
	above, _ := s.cut(header.line)
	followsBlankLine := len(bytes.Trim(above.lines[len(above.lines)-1].body, " ")) == 0
	touchesRecords := records[0].row == header.row+1 // some files have a blank line after every row
	isSetApart := followsBlankLine && touchesRecords && firstFullRow(rows) == 1
	return separator, header, isSetApart && namesAllButLast(title, header) && hasNumberedNames(header, records)
}

// hasNumberedNames reports whether r has a series of names such as Q1 and Q2, and the records have no digit below any name with one.
func hasNumberedNames(r sampleRow, records []sampleRow) bool {
	isSeries := false
	for i := range r.cells {
		hasDigit := func(r sampleRow) bool { return strings.ContainsAny(r.cell(i), digits) }
		if !hasDigit(r) {
			continue
		}
		if beginsWithDigit(r.cell(i)) || slices.ContainsFunc(records, hasDigit) {
			return false
		}
		if strings.TrimRight(r.cell(i), digits) == strings.TrimRight(r.cell(i+1), digits) {
			isSeries = true
		}
	}
	return isSeries && checkHeader(r.cells, r.line, false) == nil
}
