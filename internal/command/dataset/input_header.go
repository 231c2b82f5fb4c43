package dataset

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// Rows with a single cell at the top are a title, and the next row is the header. It has a rival if a row soon after it fills
// columns for which it has no name, or looks like a header itself. Unless the cells plainly say which of the two is right,
// the table is refused.

const (
	// maxTitleRows is how far below the first row with several cells a rival is sought.
	maxTitleRows = 20
	// maxWideTitleRows is how many rows of a title may have several cells. More could be a table of their own.
	maxWideTitleRows = 2
)

func headerDoubt(upper, lower sampleRow) error {
	return fmt.Errorf("line %d could be a title or the header: add --header-line %[1]d if it is the header, or else the header's line, such as --header-line %d; if the file has no header, name its columns with --columns", upper.line, lower.line)
}

// findHeader returns the separator and the header, which is the first line if the table has no rows.
func (s tableSample) findHeader() (separator byte, header sampleRow, err error) {
	separator, err = s.findSeparator(s.possibleSeparators(separators))
	rows := s.rows(separator)
	if len(rows) == 0 {
		return separator, sampleRow{row: s.firstLine(), line: s.firstLine()}, err
	}
	if s.declared == 0 && isOneColumn(rows, separator) {
		separator, rows, err = noSeparator, s.rows(noSeparator), nil
	}
	first := max(0, slices.IndexFunc(rows, sampleRow.hasSeveralCells))
	repeatsFirst := func(r sampleRow) bool { return r.row > rows[first].row && slices.Equal(r.cells, rows[first].cells) }
	rows = slices.DeleteFunc(slices.Clone(rows), repeatsFirst)
	i, doubt := skipWideTitle(rows[first:])
	i += first
	for _, r := range rows[:i+1] {
		if r.err != nil { // it may be the header
			return 0, header, fmt.Errorf("%w; %s", r.err, headerLineAdvice)
		}
	}
	if doubt == nil && first > 0 && !endsTitle(rows[first-1], rows[first:]) {
		doubt = headerDoubt(rows[first-1], rows[first])
	}
	return separator, rows[i], cmp.Or(err, doubt, checkRivals(rows[i:]), checkIsNoRecord(rows[i:]))
}

// isOneColumn reports whether the first row has no separator, and those in the other rows are text.
func isOneColumn(rows []sampleRow, separator byte) bool {
	mayBeText := separator == ';' || separator == '|' // CSV need not quote these
	undivided := count(rows[1:], sampleRow.isUndivided)
	i := slices.IndexFunc(rows, sampleRow.hasSeveralCells)
	switch {
	case !rows[0].isUndivided():
		return false
	case i < 0: // a comma or tab at the end of every row begins an empty cell
		return mayBeText || undivided > 0
	case i < maxTitleRows && rows[i].followsEmptyRow, namesNumbers(rows[i:]):
		return false
	}
	isUneven := slices.ContainsFunc(rows, func(r sampleRow) bool { return filledWidth(r.cells) > len(rows[i].cells) })
	if isUneven && (mayBeText || most(rows[i:], sampleRow.isSpaced)) {
		return true
	}
	return 2*undivided >= len(rows[1:])
}

// endsTitle reports whether the single cell above a table can be neither the header of one column, nor one that lacks a name.
func endsTitle(above sampleRow, table []sampleRow) bool {
	header := table[0]
	isPair := filledWidth(header.cells) == 2
	switch {
	case 2*count(table, sampleRow.isUndivided) >= len(table), isPair && compareFirst(table).suggestsRecord():
		return false
	case header.followsEmptyRow, namesNumbers(table):
		return true
	case isPair, header.isSpaced(): // "name" above "Doe, Jane"
		return false
	}
	isEven := !slices.ContainsFunc(table, func(r sampleRow) bool { return len(r.cells) != len(header.cells) })
	isPhrase := isEven && strings.Contains(above.cells[0], " ")
	return isPhrase || !above.isUndivided() // a spreadsheet gives a title the cells of its table
}

// namesNumbers reports whether the first row has plain names above columns with digits.
func namesNumbers(table []sampleRow) bool {
	return compareFirst(table).suggestsHeader() && !table[0].hasDigits() && !table[0].isSpaced()
}

// skipWideTitle returns the index of the header. That is 0, unless a row fills columns for which the first has no name.
func skipWideTitle(rows []sampleRow) (int, error) {
	first := rows[0]
	isWider := func(r sampleRow) bool { return r.fillsUnnamedColumn(first) }
	i := slices.IndexFunc(possibleHeaders(rows), isWider)
	if i < 0 || !beginsApart(rows[i:]) && !most(rows[i:], isWider) {
		return 0, nil
	}
	table := rows[i:]
	c, isApart := compareFirst(table), beginsApart(table)
	lacksCells := most(table, func(r sampleRow) bool { return filledWidth(r.cells) > len(first.cells) }) // so it is no valid header
	hasNames := namesNumbers(table) || c.alike == 0 && c.unlike > 1                                      // one odd cell may be a value
	isRecord := c.suggestsRecord() && (c.beginsAlike || !isApart)
	switch {
	case isRecord, !isApart && !c.suggestsHeader() && first.beginsInLowerCase():
		return 0, nil
	case isApart && mayBeTitle(rows[:i]) && (hasNames || lacksCells && !c.suggestsRecord()):
		return i, nil
	}
	return 0, headerDoubt(first, rows[i])
}

// checkRivals refuses a table if two of three signs speak for a later row as its header: an empty row above it,
// cells that are unlike those below it, and the style of the first row.
func checkRivals(rows []sampleRow) error {
	for i := 1; i < len(possibleHeaders(rows)); i++ {
		isApart := beginsApart(rows[i:])
		hasStyle := mayBeTitle(rows[:i]) && hasStyleOfTitle(rows[0], rows[i:])
		if !isApart && !hasStyle {
			continue
		}
		c := compareFirst(rows[i:])
		if c.suggestsHeader() || isApart && hasStyle && !c.suggestsRecord() {
			return headerDoubt(rows[0], rows[i])
		}
	}
	return nil
}

// possibleHeaders leaves out the last row, which would have no records.
func possibleHeaders(rows []sampleRow) []sampleRow { return rows[:min(len(rows)-1, maxTitleRows)] }

func mayBeTitle(rows []sampleRow) bool {
	return count(rows, sampleRow.hasSeveralCells) <= maxWideTitleRows
}

// beginsApart reports whether an empty row is above a table. Some programs write one after each row, which says nothing.
func beginsApart(table []sampleRow) bool {
	return table[0].followsEmptyRow && !most(table[1:], func(r sampleRow) bool { return r.followsEmptyRow })
}

var (
	datePattern        = regexp.MustCompile(`\d{4}`)
	numberStartPattern = regexp.MustCompile(`^\s*[-+]?\.?\d`)
)

// hasStyleOfTitle looks for signs that need no column of numbers.
func hasStyleOfTitle(title sampleRow, table []sampleRow) bool {
	header := table[0]
	isSentence := title.isSpaced() && !header.isSpaced()
	isAboveNames := header.beginsInLowerCase() && !most(table[1:], sampleRow.beginsInLowerCase)
	isTooWide := count(table, func(r sampleRow) bool { return filledWidth(r.cells) >= filledWidth(title.cells) }) == 0
	hasDate := slices.ContainsFunc(title.cells, datePattern.MatchString) && !header.hasDigits()
	if !header.followsEmptyRow { // many tables have a year in their header, or an empty last column
		hasDate = false
		isTooWide = isTooWide && len(header.cells) < len(title.cells)
	}
	return !title.beginsInLowerCase() && (isSentence || isAboveNames || isTooWide || hasDate)
}

// checkIsNoRecord refuses a header, rows[0], that begins with a number or a date, and has no letter or is like the rows below it.
func checkIsNoRecord(rows []sampleRow) error {
	text := strings.Join(rows[0].cells, ",")
	if !numberStartPattern.MatchString(text) {
		return nil
	}
	c := compareFirst(rows)
	if isLikeRecords := c.beginsAlike && c.unlike == 0; !isLikeRecords && strings.ContainsFunc(text, unicode.IsLetter) {
		return nil
	}
	return fmt.Errorf("line %d should be the header, but looks like a record: %s", rows[0].line, headerAdvice)
}

func most(rows []sampleRow, matches func(sampleRow) bool) bool {
	return 2*count(rows, matches) > len(rows)
}

func count(rows []sampleRow, matches func(sampleRow) bool) (n int) {
	for _, r := range rows {
		if matches(r) {
			n++
		}
	}
	return n
}
