package dataset

import (
	"regexp"
	"slices"
	"strings"
)

// cellKind is what a cell looks like. The cells of a column usually have one kind, and its name often has another.
type cellKind int

const (
	kindEmpty cellKind = iota // also n/a and the like
	kindWords                 // no digit, or prose
	kindCode                  // digits and other characters, as in Q1 or a date, a mail address or a URL
	kindNumber
	kindYear
	kindCount
)

var (
	emptyPattern  = regexp.MustCompile(`^(?i:|-|\?|#?n/?a|nan|null|none)$`)
	yearPattern   = regexp.MustCompile(`^(19|20)\d\d$`)
	numberPattern = regexp.MustCompile(`^[-+]?[\d.,]+$`)
	codePattern   = regexp.MustCompile(`[\d@]|://`)
	prosePattern  = regexp.MustCompile(`\pL\pL \pL\pL`)
)

func kindOf(cell string) cellKind {
	cell = strings.TrimSpace(cell)
	switch {
	case emptyPattern.MatchString(cell):
		return kindEmpty
	case !codePattern.MatchString(cell), prosePattern.MatchString(cell):
		return kindWords
	case yearPattern.MatchString(cell):
		return kindYear
	case numberPattern.MatchString(cell):
		return kindNumber
	}
	return kindCode
}

func (k cellKind) hasDigits() bool { return k >= kindCode }
func (k cellKind) isNumber() bool  { return k >= kindNumber }

// comparison says how a row relates to the rows below it.
type comparison struct {
	// unlike counts its cells whose kind is rare in their column, and alike its other codes and numbers.
	alike, unlike int
	// beginsAlike is true if the first cell counts as alike, as an ID does.
	beginsAlike bool
}

// compareFirst compares rows[0] with the other rows.
func compareFirst(rows []sampleRow) (c comparison) {
	counts := make([][kindCount]int, len(rows[0].cells))
	for _, r := range rows[1:] {
		for i, cell := range r.cells[:min(len(r.cells), len(counts))] {
			counts[i][kindOf(cell)]++
		}
	}
	for i, cell := range rows[0].cells {
		kind, usual := kindOf(cell), slices.Max(counts[i][kindWords:])
		switch {
		case kind == kindEmpty || usual == 0:
		case 4*counts[i][kind] < usual:
			c.unlike++
		case kind.hasDigits():
			c.alike++
			c.beginsAlike = c.beginsAlike || i == 0
		}
	}
	return c
}

func (c comparison) suggestsHeader() bool { return c.unlike > c.alike }
func (c comparison) suggestsRecord() bool { return c.alike > c.unlike }
