package dataset

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Quotes says what a " at the start of a cell means. If it is empty, a table in which that is in doubt is refused.
type Quotes string

// The meanings that a user can choose.
const (
	// QuotesCSV enclose a cell, which may have several lines.
	QuotesCSV Quotes = "csv"
	// QuotesText are characters like any other, so each line is a row.
	QuotesText Quotes = "text"
)

const quotesAdvice = "add --quotes text if each line is a row and quotes are part of the values, or --quotes csv if quotes enclose cells"

// inchesPattern matches the end of 27" or 13.3", but not that of 1,299".
var inchesPattern = regexp.MustCompile(`\b\d\d?"`)

// checksQuotes is false for an older run, which keeps its records.
func (o *inputOptions) checksQuotes() bool { return o.Quotes == "" && o.olderVersion == 0 }

// checkJoinedLines refuses a row of several lines if most of them look like rows of their own. An opening quote that was meant
// as text has then been closed by another, as in 27".
func (in *rowReader) checkJoinedLines(row []byte) error {
	if in.columns == 0 {
		header, _ := in.cells(row) // the row's user reports the error
		in.columns = len(header)
	}
	first, rest, isJoined := bytes.Cut(row, []byte("\n"))
	if !isJoined {
		return nil
	}
	cells, _ := in.cells(row) // the row's user reports the error
	separators := func(line []byte) int { return bytes.Count(line, []byte{in.separator}) }
	if len(cells) < in.columns && separators(first) == in.columns-1 { // the quote is closed in a later column
		cells = strings.Split(string(first), string(in.separator))
	}
	if len(cells) < 2 || separators(first) < len(cells)-1 {
		in.hasMultilineCells = true
		return nil
	}
	// Among many cells of several lines, some have the right number of commas by chance. Only IDs are evidence there.
	mayBeChance := in.hasMultilineCells && !kindOf(cells[0]).hasDigits()
	// The lines of a letter or poem end with commas, which gives the first one a cell too many.
	isLetter := separators(first) >= len(cells) && first[len(first)-1] == in.separator
	var lines, rows int
	for line := range bytes.FieldsFuncSeq(rest, func(c rune) bool { return c == '\n' }) {
		lines++
		isCode := line[0] == ' ' && first[0] != ' '
		isText := isCode || isLetter && line[len(line)-1] == in.separator
		if separators(line) == len(cells)-1 && !isText && isLikeRow(strings.Split(string(line), string(in.separator)), cells) {
			rows++
		}
	}
	// A single comma, as in $1,299, proves little, unless an ID begins the row or the closing quote may mean inches.
	isSlight := rows*(len(cells)-1) < 2 && !kindOf(cells[0]).hasDigits() && !inchesPattern.Match(rest)
	if mayBeChance || isSlight || 2*rows <= lines {
		in.hasMultilineCells = true
		return nil
	}
	lastLine := in.firstLine + bytes.Count(row, []byte("\n"))
	return fmt.Errorf(`line %d: a " begins a cell that ends in line %d, but the lines in it look like rows: correct the quote, or %s`, in.firstLine, lastLine, quotesAdvice)
}

// isLikeRow reports whether the parts of a line have numbers where the cells of a row have them, and are no sentence.
func isLikeRow(parts, cells []string) bool {
	isSentence := !slices.ContainsFunc(parts[1:], func(part string) bool { return !strings.HasPrefix(part, " ") })
	if isSentence && !strings.HasPrefix(cells[1], " ") {
		return false
	}
	for i, cell := range cells {
		if strings.Contains(cell, "\n") || isEmptyCell(cell) || isEmptyCell(parts[i]) {
			continue
		}
		if kindOf(cell).isNumber() != kindOf(strings.TrimSuffix(parts[i], `"`)).isNumber() {
			return false
		}
	}
	return true
}
