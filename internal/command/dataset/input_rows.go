package dataset

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// rowReader joins the lines of a CSV file to rows. Package csv cannot do that here: it keeps no row's text, does not end a line
// at CR, and has no limit for a cell whose quote is never closed.
type rowReader struct {
	// ahead has lines that come before those of rest, which may be nil.
	ahead     []record
	rest      *lineReader
	separator byte
	// row is the number of the last row, and firstLine where it began.
	row, firstLine int
	quoteMode
	// isPartial is true if the input goes on after the last line that this reader gets.
	isPartial bool
	// quotesAreText is for QuotesText.
	quotesAreText bool
	// checksQuotes turns checkJoinedLines on. hasMultilineCells is true once that has accepted a row of several lines.
	checksQuotes, hasMultilineCells bool
	// columns is the number of cells of the first row, for checkJoinedLines.
	columns int
}

const (
	// maxCells limits the memory of a row, in which a cell takes many times its text.
	maxCells = 250_000
	// maxQuotedLines limits the lines that are kept in case a quote turns out to be text.
	maxQuotedLines = 1 << 20
)

var errOpenQuote = errors.New(`a cell begins with " but does not end with one: close it, and write "" for a " inside it; or add --quotes text if quotes are part of the values`)

func (in *rowReader) nextLine() (record, error) {
	switch {
	case len(in.ahead) > 0:
		r := in.ahead[0]
		in.ahead = in.ahead[1:]
		return r, nil
	case in.rest == nil:
		return record{}, io.EOF
	}
	return in.rest.nextOrBlank()
}

func (in *rowReader) next() (record, error) {
	r, err := in.nextRow()
	if err == nil && in.checksQuotes {
		err = in.checkJoinedLines(r.body)
	}
	return r, err
}

func (in *rowReader) ignoresQuotes() bool { return in.quotesAreText || in.BareQuoteLine > 0 }

func (in *rowReader) nextRow() (record, error) {
	r, err := in.nextLine()
	for in.row++; err == nil && r.isBlank(); in.row++ {
		r, err = in.nextLine()
	}
	if err != nil {
		return record{}, err
	}
	in.firstLine, r.line = r.line, in.row
	if in.ignoresQuotes() {
		return r, nil
	}
	row, lines, err := in.joinLines(r)
	mayBeTitle := !bytes.Contains(r.body, []byte("\t")) // which says nothing about the quotes of the table
	isReadError := err != nil && !errors.Is(err, errOpenQuote)
	if !in.AllowBareQuotes || mayBeTitle || isReadError {
		return row, err
	}
	areRows := len(lines) > 1 && in.TabsPerLine > 0 && equalTabs(lines) == in.TabsPerLine && hasLoneQuote(lines[0]) && hasLoneQuote(lines[len(lines)-1])
	if _, stray := in.scanQuotes(bytes.TrimSuffix(r.body, []byte("\x1a")), false); stray || err != nil || areRows {
		in.BareQuoteLine, in.ahead = in.firstLine, slices.Concat(lines[1:], in.ahead)
		return r, nil
	}
	return row, nil
}

// joinLines adds lines to r until its quotes are closed. With AllowBareQuotes, it also returns the lines, even after errOpenQuote.
func (in *rowReader) joinLines(r record) (row record, lines []record, err error) {
	if in.AllowBareQuotes {
		lines = append(lines, r)
	}
	for open, _ := in.scanQuotes(r.body, false); open; {
		more, err := in.nextLine()
		if err != nil && (err != io.EOF || in.isPartial) {
			return record{}, nil, err
		}
		if err == nil && in.AllowBareQuotes {
			lines = append(lines, more)
		}
		var stray bool
		open, stray = in.scanQuotes(more.body, true)
		if err != nil || stray || more.tooLong || len(r.body)+len(more.body) > maxLineSize || len(lines) > maxQuotedLines {
			return record{}, lines, fmt.Errorf("line %d: %w", in.firstLine, errOpenQuote)
		}
		r.body = append(append(r.body, '\n'), more.body...)
	}
	return r, lines, nil
}

// hasLoneQuote reports whether a line has only a quote between two tabs, as in a list of tokens.
func hasLoneQuote(r record) bool { return strings.Contains("\t"+string(r.body)+"\t", "\t\"\t") }

// equalTabs returns the number of tabs that each line has which is not blank, or 0 if they differ.
func equalTabs(lines []record) (count int) {
	for _, r := range lines {
		if r.isBlank() {
			continue
		}
		n := bytes.Count(r.body, []byte("\t"))
		if n == 0 || count > 0 && n != count {
			return 0
		}
		count = n
	}
	return count
}

// scanQuotes reports whether a line ends inside a quoted cell, and whether a cell goes on after its closing quote.
func (in *rowReader) scanQuotes(line []byte, beginsOpen bool) (open, stray bool) {
	open = beginsOpen
	for i := 0; i < len(line); i++ {
		switch {
		case line[i] != '"':
		case !open:
			open = i == 0 || line[i-1] == in.separator
		case i+1 < len(line) && line[i+1] == '"':
			i++
		default:
			open, stray = false, stray || i+1 < len(line) && line[i+1] != in.separator
		}
	}
	return open, stray
}

// cells splits the last row. A quote inside a cell without quotes is text, as in 5" disk.
// Package csv would need four copies of the row, and has no limit for the cells.
func (in *rowReader) cells(row []byte) (cells []string, err error) {
	row = bytes.TrimSuffix(row, []byte("\x1a"))
	if _, stray := in.scanQuotes(row, false); stray && !in.ignoresQuotes() {
		return nil, fmt.Errorf("line %d: %w", in.firstLine, errOpenQuote)
	}
	rest, separator := string(row), string(rune(in.separator))
	for more := true; more; {
		if len(cells) == maxCells {
			return nil, fmt.Errorf("line %d has more than %d cells, which is the limit: send each line as it is with --format lines", in.firstLine, maxCells)
		}
		var quoted, plain string
		if strings.HasPrefix(rest, `"`) && !in.ignoresQuotes() {
			quoted, rest = cutQuoted(rest[1:])
		}
		plain, rest, more = strings.Cut(rest, separator)
		cells = append(cells, quoted+plain)
	}
	return cells, nil
}

// cutQuoted returns the value of a cell that follows its opening quote, and what follows its closing one.
func cutQuoted(text string) (value, rest string) {
	end := 0
	for end < len(text) && (text[end] != '"' || strings.HasPrefix(text[end:], `""`)) {
		if text[end] == '"' {
			end++
		}
		end++
	}
	return strings.ReplaceAll(text[:end], `""`, `"`), strings.TrimPrefix(text[end:], `"`)
}
