package dataset

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

const (
	separators = ",;\t|"
	// noSeparator is that of a table with one column. No line contains it.
	noSeparator = '\r'
)

// ParseSeparator reads the value of --separator.
func ParseSeparator(text string) (byte, error) {
	if text == "tab" || text == `\t` {
		return '\t', nil
	}
	if len(text) != 1 || text[0] > '~' || strings.ContainsAny(text, "\"\r\n") {
		return 0, errors.New("expected tab, or one ASCII character such as ';'")
	}
	return text[0], nil
}

// possibleSeparators returns the declared one, or else all of the usual ones.
func (s tableSample) possibleSeparators(usual string) []byte {
	if s.declared != 0 {
		return []byte{s.declared}
	}
	return []byte(usual)
}

// findSeparator returns the candidate that divides the longest run of rows. It returns the first if none divides any.
func (s tableSample) findSeparator(candidates []byte) (best byte, tie error) {
	best = candidates[0]
	bestScore := []int{0}
	for _, separator := range candidates {
		rows := s.rows(separator)
		score := separatorScore(rows)
		switch order := slices.Compare(score, bestScore); {
		case score[0] == 0:
		case order > 0:
			best, bestScore, tie = separator, score, nil
		case order == 0:
			tie = fmt.Errorf("line %d: both %q and %q could separate the cells: choose one with --separator; %s", rows[0].line, best, separator, headerLineAdvice)
		}
	}
	return best, tie
}

// separatorScore returns the longest run of divided rows, and for a tie how many are as wide as the row above.
// A run is the better measure because the commas in a title and in 1,5 do not continue through the header between them.
// It counts lines, or a wrong separator could win with the lines inside of quoted cells.
func separatorScore(rows []sampleRow) []int {
	var run, longest, even int
	if len(rows) > 1 && rows[0].isSpaced() && len(rows[0].cells) != len(rows[1].cells) { // a title such as "Sales, May"
		rows = rows[1:]
	}
	for i, r := range rows {
		if len(r.cells) < 2 || r.followsEmptyRow {
			run = 0
		}
		if len(r.cells) < 2 {
			continue
		}
		run += r.lines
		longest = max(longest, run)
		if i > 0 && len(r.cells) == len(rows[i-1].cells) {
			even++
		}
	}
	return []int{longest, even}
}

// separatorForFirstRow is findSeparator among those that give the first row a fitting number of cells. Without any, it returns
// noSeparator.
func (s tableSample) separatorForFirstRow(fits func(cells int) bool) (byte, error) {
	if s.declared != 0 {
		return s.declared, nil
	}
	fitting := slices.DeleteFunc([]byte(separators), func(separator byte) bool {
		rows := s.rows(separator)
		return len(rows) == 0 || !fits(len(rows[0].cells))
	})
	if len(fitting) == 0 {
		return noSeparator, nil
	}
	return s.findSeparator(fitting)
}

// separatorForColumns is for a table whose number of columns is known.
func (s tableSample) separatorForColumns(count int) (byte, error) {
	if count == 1 {
		return s.possibleSeparators(string(noSeparator))[0], nil
	}
	if separator, err := s.separatorForFirstRow(func(cells int) bool { return cells == count }); separator != noSeparator {
		return separator, err
	}
	return s.findSeparator([]byte(separators))
}
