package dataset

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// The header is the first row with several cells. It has a rival if a row soon after it follows an empty row, or fills columns
// for which it has no name. Unless the kinds of the cells plainly say which of the two is the header, the table is refused.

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
	i, doubt := settleRival(rows[first:])
	i += first
	for _, r := range rows[:i+1] {
		if r.err != nil { // it may be the header
			return 0, header, fmt.Errorf("%w; %s", r.err, headerLineAdvice)
		}
	}
	return separator, rows[i], cmp.Or(err, doubt, checkTitle(rows, first), checkIsNoRecord(rows[i:]))
}

// isOneColumn reports whether the first row has no separator, and those in the other rows are text.
func isOneColumn(rows []sampleRow, separator byte) bool {
	mayBeText := separator == ';' || separator == '|' // CSV need not quote these
	i := slices.IndexFunc(rows, sampleRow.hasSeveralCells)
	switch {
	case len(rows[0].cells) > 1:
		return false
	case i < 0: // a comma or tab at the end of every row begins an empty cell
		return mayBeText || len(rows) == 1 || slices.ContainsFunc(rows[1:], sampleRow.isUndivided)
	case i < maxTitleRows && rows[i].followsEmptyRow, compareFirst(rows[i:]).suggestsHeader() && !rows[i].isSpaced():
		return false
	}
	isUneven := slices.ContainsFunc(rows, func(r sampleRow) bool { return filledWidth(r.cells) > len(rows[i].cells) })
	isProse := 2*count(rows[i:], sampleRow.isSpaced) > count(rows[i:], sampleRow.hasSeveralCells)
	if isUneven && (mayBeText || isProse) {
		return true
	}
	return count(rows[1:], sampleRow.isUndivided) >= count(rows[i:], sampleRow.hasSeveralCells)
}

// settleRival returns the index of the header, given that rows[0] is the first row that can be one.
func settleRival(rows []sampleRow) (int, error) {
	first := rows[0]
	isWider := func(r sampleRow) bool { return r.fillsUnnamedColumn(first) }
	isDoubleSpaced := len(rows) > 2 && count(rows[1:], func(r sampleRow) bool { return r.followsEmptyRow }) == len(rows)-1
	for i := 1; i < min(len(rows), maxTitleRows); i++ {
		rival := rows[i]
		isApart := rival.followsEmptyRow && !isDoubleSpaced
		isMostlyWider := isWider(rival) && 2*count(rows[i:], isWider) > max(len(rows[i:]), min(i, 2))
		if !isApart && !isMostlyWider {
			continue
		}
		c := compareFirst(rows[i:])
		switch {
		case c.suggestsRecord() && (c.beginsAlike || !isApart):
			return 0, nil
		case isWider(rival) && isPlainTitle(rows[:i], rival, c):
			return i, nil
		case isWider(rival), mayBeHeader(rows, i, c):
			return 0, headerDoubt(first, rival)
		}
	}
	return 0, nil
}

// mayBeHeader reports whether anything besides the empty row above it speaks for rows[i], and against rows[0].
func mayBeHeader(rows []sampleRow, i int, c comparison) bool {
	first, rival := rows[0], rows[i]
	fillsLastColumn := func(r sampleRow) bool { return filledWidth(r.cells) >= filledWidth(first.cells) }
	switch {
	case rival.isProse():
		return c.suggestsHeader() && (i == 1 || !rival.hasDigits())
	case c.suggestsHeader(), !slices.ContainsFunc(rows[i:], fillsLastColumn) && i+1 < len(rows):
		return true
	case i == 1 && (first.isProse() || first.isSpaced() != rival.isSpaced()):
		return true
	}
	isNear := i <= maxWideTitleRows && i+1 < len(rows)
	return isNear && first.hasCapitals() && !rival.hasCapitals() && rows[i+1].hasCapitals()
}

// isPlainTitle reports whether rows that are narrower than header can only be its title.
func isPlainTitle(title []sampleRow, header sampleRow, c comparison) bool {
	hasEnded := header.followsEmptyRow || !title[len(title)-1].hasSeveralCells()
	if !hasEnded || count(title, sampleRow.hasSeveralCells) > maxWideTitleRows {
		return false
	}
	if len(title[0].cells) < filledWidth(header.cells) { // as a header, it would lack cells
		return !c.suggestsRecord()
	}
	// A single cell with a digit above words may be an address.
	return c.suggestsHeader() && c.alike == 0 && (c.unlike > 1 || !header.hasDigits())
}

// checkTitle refuses single cells above rows[i] that could also be the header of one column, or one that lacks a name.
func checkTitle(rows []sampleRow, i int) error {
	if i == 0 {
		return nil
	}
	above, header, c := rows[i-1], rows[i], compareFirst(rows[i:])
	isPadded := len(above.cells) > 1
	isPair := filledWidth(header.cells) == 2
	isEven := !slices.ContainsFunc(rows[i:], func(r sampleRow) bool { return len(r.cells) != len(header.cells) })
	switch {
	case 2*count(rows[i:], sampleRow.isUndivided) >= len(rows[i:]):
	case c.suggestsHeader() && header.followsEmptyRow:
		return nil
	case header.isSpaced() && !isPadded: // "name" above "Doe, Jane"
	case c.suggestsHeader() && !header.hasDigits():
		return nil
	case isPair && c.suggestsRecord():
	case header.followsEmptyRow, !isPair && isPadded, !isPair && isEven && above.isProse():
		return nil
	}
	return headerDoubt(above, header)
}

// checkIsNoRecord refuses a header, rows[0], that has only numbers, or begins with one and is like the rows below it.
func checkIsNoRecord(rows []sampleRow) error {
	header, c := rows[0], compareFirst(rows)
	hasNames := slices.ContainsFunc(header.cells, func(cell string) bool { return strings.Trim(cell, "0123456789.,+- ") != "" })
	if len(header.cells) == 0 || !kindOf(header.cells[0]).isNumber() || hasNames && (!c.beginsAlike || c.unlike > 0) {
		return nil
	}
	return fmt.Errorf("line %d should be the header, but looks like a record: %s", header.line, headerAdvice)
}

func count(rows []sampleRow, matches func(sampleRow) bool) (n int) {
	for _, r := range rows {
		if matches(r) {
			n++
		}
	}
	return n
}
