package dataset

import (
	"bytes"
	"slices"
	"strings"
)

const (
	// maxTitleLines limits how often the sample is parsed. guessHeader still skips a longer title that is plain.
	maxTitleLines = 20
	// maxWideTitleRows is how many rows of a title may have several cells. More could be a table of their own.
	maxWideTitleRows = 2
)

// layoutBelowTitle returns the layout of a table below a title and an empty row, or nil. The title has no say in it.
func (s tableSample) layoutBelowTitle(note noteFunc) *tableLayout {
	for i := min(maxTitleLines+1, len(s.lines)-1); i > 1; i-- {
		gap, first := s.lines[i-1], s.lines[i]
		title, table := s.cut(first.line)
		if !isEmptyRow(gap) || isEmptyRow(first) || title.endsInQuotes() {
			continue
		}
		separator, header, err := table.guessHeader(func(string, ...any) {})
		if err != nil || header.line != first.line || checkHeader(header.cells, header.line, false) != nil {
			continue
		}
		rows, isBlank := table.rows(separator), bytes.IndexByte(gap.body, separator) < 0
		if len(rows) < 2 || title.mayBeginTable(separator, first) || !isTitle(title.rows(separator), rows, isBlank) {
			continue
		}
		if !slices.ContainsFunc(title.lines, func(r record) bool { return r.line >= s.firstLine() && !isEmptyRow(r) }) {
			return nil
		}
		noteEmptyLine(rows, note)
		note(titleNote, header.line)
		return s.layout(separator, header.line, table)
	}
	return nil
}

// isEmptyRow is also true for a line of separators, which is how a spreadsheet saves an empty row.
func isEmptyRow(r record) bool { return !r.tooLong && len(bytes.Trim(r.body, separators+" ")) == 0 }

func (s tableSample) endsInQuotes() bool {
	count := 0
	for _, r := range s.lines {
		count += bytes.Count(r.body, []byte(`"`))
	}
	return count%2 == 1
}

// mayBeginTable reports whether s has too many rows of several cells for a title, or another separator that the line next has too.
func (s tableSample) mayBeginTable(separator byte, next record) bool {
	return slices.ContainsFunc([]byte(separators), func(other byte) bool {
		wide := countWide(s.rows(other))
		if other == separator {
			return wide > maxWideTitleRows
		}
		if bytes.IndexByte(next.body, other) >= 0 {
			wide++
		}
		return wide > 1
	})
}

// isTitle reports whether none of the rows above an empty one is the header of table. isBlank is false if the empty row has separators.
func isTitle(above, table []sampleRow, isBlank bool) bool {
	header, records := table[0], table[1:]
	hasOnlyNames := !slices.ContainsFunc(header.cells, isData) && !slices.ContainsFunc(header.cells, isMissingValue)
	touchesRecords := records[0].row == header.row+1 // some files have a blank line after every row
	isPlainHeader := hasOnlyNames && touchesRecords && hasColumnOfData(header, records)
	isSetApart := isBlank && touchesRecords && !beginsWithDigit(header.cell(0))
	mayBeOneColumn := !touchesRecords || slices.ContainsFunc(records, func(r sampleRow) bool { return len(r.cells) == 1 })
	width := filledWidth(header.cells)
	if countWide(above) > 1 { // these could be a header and a record
		width, isSetApart = tableWidth(table), false
	}
	fullRows := 0
	for _, r := range above {
		isSentence := r.isSentence() && !header.isSentence()
		isWider := width > 1 && !slices.ContainsFunc(table, func(b sampleRow) bool { return len(b.cells) >= len(r.cells) })
		switch {
		case slices.Equal(r.cells, header.cells):
			return false
		case len(r.cells) == 1 && mayBeOneColumn && width <= 2 && !isPlainHeader:
			return false
		case len(r.cells) < width:
		case filledWidth(r.cells) < width: // a title, or a header whose last names are missing
			if !isSetApart && !isPlainHeader && resemblesRecords(header, records) {
				return false
			}
		case isSentence && hasOnlyNames:
		case isPlainHeader, isWider && hasOnlyNames:
			fullRows++
		default:
			return false
		}
	}
	mayBeFooter := len(above) > 2*len(table) && !isPlainHeader
	return fullRows < 2 && !mayBeFooter
}

// isSentence reports whether a space follows the first separator, as in "Sales, May".
func (r sampleRow) isSentence() bool { return len(r.cells) > 1 && strings.HasPrefix(r.cells[1], " ") }

func countWide(rows []sampleRow) (count int) {
	for _, r := range rows {
		if filledWidth(r.cells) > 1 && !r.isSentence() {
			count++
		}
	}
	return count
}

// isData reports whether a cell looks like a number, a date, an address or a path, and not like a name.
func isData(cell string) bool {
	return beginsWithDigit(strings.TrimLeft(cell, " +-.<>$€£")) || strings.ContainsAny(cell, "@/")
}

func isMissingValue(cell string) bool {
	return slices.Contains([]string{"-", "?", "na", "nan", "none", "null", "unknown"}, strings.ToLower(strings.TrimSpace(cell)))
}

// hasColumnOfData reports whether all records have one word of data below one of the header's names.
func hasColumnOfData(header sampleRow, records []sampleRow) bool {
	for i := range header.cells {
		hasText := func(r sampleRow) bool { return !isData(r.cell(i)) || !isWord(r.cell(i)) }
		if header.cell(i) != "" && !slices.ContainsFunc(records, hasText) {
			return true
		}
	}
	return false
}

// resemblesRecords reports whether r has data, or digits in the same column as a record, as with A1 above B2.
func resemblesRecords(r sampleRow, records []sampleRow) bool {
	for i := range r.cells {
		hasDigit := func(r sampleRow) bool { return strings.ContainsAny(r.cell(i), digits) }
		if hasDigit(r) && slices.ContainsFunc(records, hasDigit) {
			return true
		}
	}
	return slices.ContainsFunc(r.cells, isData)
}
