package dataset

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// maxWideTitleRows is how many rows of a title may have several cells. More could be a table of their own.
const maxWideTitleRows = 2

// guessHeader returns the separator and the row of the header. That is the first row, unless it is plainly a title.
// Journals of version 3 depend on its results.
func (s tableSample) guessHeader(note noteFunc) (separator byte, header sampleRow, err error) {
	separator, err = s.findSeparator()
	rows := s.rows(separator)
	if len(rows) > 0 && s.declared == 0 && isOneColumn(rows, separator) {
		if whole, unreadable := s.readRows(noSeparator); unreadable == 0 || len(whole) >= len(rows) { // a separator after a closing quote is not text
			separator, rows, err = noSeparator, whole, nil
		}
	}
	if err != nil || len(rows) == 0 {
		return separator, header, err
	}
	i := firstFullRow(rows)
	switch {
	case i > 1 && rows[i-1].row > rows[i-2].row+1 && rows[i].row == rows[i-1].row+1 && lacksOnlyNames(rows[i-1], rows[i]): // below a title
		i--
	case namesNumbers(rows[i], rows[i+1:]), rows[i].row > rows[0].row+1 && !namesAllButLast(rows[0], rows[i]): // a title
	case lacksOnlyNames(rows[0], rows[i]):
		i = 0
	}
	return separator, rows[i], checkTitle(rows, i, s.declared != 0, note)
}

// voteOnHeader is guessHeader for formatVotedCSV. Its results must not change.
func (s tableSample) voteOnHeader(note noteFunc) (separator byte, header sampleRow, err error) {
	separator, err = s.voteOnSeparator()
	rows := s.rows(separator)
	if err != nil || len(rows) == 0 {
		return separator, header, err
	}
	i := firstFullRow(rows)
	return separator, rows[i], checkTitle(rows, i, s.declared != 0, note)
}

// findSeparator returns the one that the fewest rows lack, if it gives no row more cells than the first. Otherwise the rows vote.
func (s tableSample) findSeparator() (byte, error) {
	best, fewest := byte(0), math.MaxInt
	for _, separator := range []byte(separators) {
		rows, lacking := s.readRows(separator)
		split, fits := 0, true
		for i, r := range rows {
			fits = fits && len(rows[0].cells) >= max(2, filledWidth(r.cells))
			if len(r.cells) > 1 {
				split++
			} else {
				lacking++
				mayBeHeader := i > 0 && r.row > rows[i-1].row+1 && strings.ContainsAny(r.cells[0], separators) // below a title
				fits = fits && !mayBeHeader
			}
		}
		switch {
		case lacking < fewest && fits && split > 1 && !strings.HasPrefix(rows[0].cells[1], " "): // as in the title "Sales, May"
			best, fewest = separator, lacking
		case lacking <= fewest:
			best, fewest = 0, lacking
		}
	}
	if best == 0 || s.declared != 0 {
		return s.voteOnSeparator()
	}
	return best, nil
}

// separatorForColumns is findSeparator for a table whose number of columns is known.
func (s tableSample) separatorForColumns(count int) (byte, error) {
	fitting := slices.DeleteFunc([]byte(separators), func(separator byte) bool {
		width, _ := commonWidth(s.rows(separator), func(cells []string) int { return len(cells) })
		return width != count
	})
	switch {
	case s.declared != 0:
	case count == 1:
		return noSeparator, nil
	case len(fitting) == 1:
		return fitting[0], nil
	}
	return s.findSeparator()
}

// isOneColumn reports whether the first row has no separator, and those in the other rows are text.
func isOneColumn(rows []sampleRow, separator byte) bool {
	mayBeText := separator == ';' || separator == '|' // CSV need not quote these
	i := slices.IndexFunc(rows, func(r sampleRow) bool { return filledWidth(r.cells) > 1 })
	// A comma or tab at the end of every row begins an empty cell.
	endsInText := mayBeText || slices.ContainsFunc(rows[1:], func(r sampleRow) bool { return len(r.cells) == 1 })
	switch {
	case len(rows[0].cells) > 1:
		return false
	case i < 0:
		return endsInText
	case rows[i].row > rows[0].row+i: // an empty line ends a title
		return false
	}
	full := firstFullRow(rows)
	if full > i && rows[full].row > rows[0].row+full {
		return false
	}
	if full == 0 {
		return endsInText
	}
	// Below a title, most rows would have the separator, and none more often than the header.
	hasWiderRow := slices.ContainsFunc(rows, func(r sampleRow) bool { return filledWidth(r.cells) > len(rows[full].cells) })
	return hasWiderRow && (strings.HasPrefix(rows[full].cells[1], " ") || full == 1 && isWord(rows[0].cells[0]) && mayBeText)
}

func isWord(cell string) bool { return !strings.Contains(cell, " ") }

// firstFullRow returns the index of the first row that is as wide as most are.
func firstFullRow(rows []sampleRow) int {
	width := tableWidth(rows)
	return slices.IndexFunc(rows, func(r sampleRow) bool { return filledWidth(r.cells) >= width })
}

func tableWidth(rows []sampleRow) int {
	width, _ := commonWidth(rows, filledWidth)
	if len(rows) > 1 && filledWidth(rows[0].cells) == 1 && len(rows[0].cells) > 1 { // the rows may leave their last cells empty
		width = max(width, filledWidth(rows[1].cells))
	}
	return width
}

// lacksOnlyNames tells a header whose last columns have no names from a title above the row full.
func lacksOnlyNames(r, full sampleRow) bool {
	names, width := filledWidth(r.cells), filledWidth(full.cells)
	return len(r.cells) >= width && (2*names > width || 2*names == width && full.row == r.row+1 && isWord(r.cells[0]))
}

// namesAllButLast reports whether r has a single word for each cell of full except the last. Two words may be a label and
// its value, so they count only above numbers. Without any digit, full is more likely the header.
func namesAllButLast(r, full sampleRow) bool {
	names := filledWidth(r.cells)
	hasText := slices.ContainsFunc(full.cells, func(cell string) bool { return !beginsWithDigit(cell) })
	hasDigit := strings.ContainsAny(strings.Join(full.cells, ""), digits)
	return hasDigit && (names > 2 || !hasText) && names == filledWidth(full.cells)-1 &&
		!slices.ContainsFunc(r.cells[:names], func(cell string) bool { return cell == "" || !isWord(cell) || beginsWithDigit(cell) })
}

// namesNumbers reports whether r has no number, but a name above a column of numbers. Then it is a header.
func namesNumbers(r sampleRow, below []sampleRow) bool {
	if len(below) == 0 || slices.ContainsFunc(r.cells, beginsWithDigit) {
		return false
	}
	for i, name := range r.cells {
		if name != "" && !slices.ContainsFunc(below, func(b sampleRow) bool { return i >= len(b.cells) || !beginsWithDigit(b.cells[i]) }) {
			return true
		}
	}
	return false
}

const digits = "0123456789"

func beginsWithDigit(cell string) bool { return strings.IndexAny(cell, digits) == 0 }

// noteEmptyLine warns if one follows the header, which is rows[0].
func noteEmptyLine(rows []sampleRow, note noteFunc) {
	if len(rows) > 1 && rows[1].row > rows[0].row+1 {
		next := rows[1+max(0, slices.IndexFunc(rows[1:], func(r sampleRow) bool { return filledWidth(r.cells) > 1 }))] // below a subtitle
		note("line %d is taken as the header, although an empty line follows; if it is a title, add --header-line %d", rows[0].line, next.line)
	}
}

// checkTitle checks that the rows above rows[i] are plainly a title, because a wrong guess would drop records.
func checkTitle(rows []sampleRow, i int, isSeparatorKnown bool, note noteFunc) error {
	header := rows[i]
	if i == 0 {
		noteEmptyLine(rows, note)
		return nil
	}
	if wide := slices.DeleteFunc(slices.Clone(rows[:i]), func(r sampleRow) bool { return filledWidth(r.cells) < 2 }); len(wide) > maxWideTitleRows {
		return fmt.Errorf("lines %d and %d could each begin a table: delete what is not part of yours, or skip to the second with --header-line %[2]d", wide[0].line, header.line)
	}
	above := rows[i-1]
	// "name" above "Doe, Jane" may be a table with one column, and "text," a header that lacks a name.
	mayBeOneColumn := !isSeparatorKnown && len(above.cells) == 1 && (isWord(above.cells[0]) || strings.HasPrefix(header.cells[1], " "))
	if above.row == header.row-1 && (filledWidth(above.cells) > 1 || tableWidth(rows) == 2 || mayBeOneColumn) {
		return fmt.Errorf("line %d has fewer cells than the rows below it, so it could be a title or the header: put an empty line below a title, name each column, and quote cells that contain the separator; %s", above.line, headerAdvice)
	}
	note(titleNote, header.line)
	return nil
}
