package dataset

import (
	"fmt"
	"slices"
)

// lineTracker has the state of each line, in eight bytes. It is not safe for concurrent use.
type lineTracker struct {
	// pages are allocated as they are needed, so that nothing is copied while the input grows.
	pages []*[linesPerPage]lineState
	// records is how many have been read in this run, and pending how many of these have no result.
	records, pending int
	// done and failed count results, also those of earlier runs.
	done, failed int
}

const linesPerPage = 1 << 12

type lineState struct {
	checksum   uint32 // 0 until weir has accepted the line
	read, done bool
}

func (l *lineTracker) at(line int) *lineState {
	page := line / linesPerPage
	if page >= len(l.pages) {
		l.pages = slices.Grow(l.pages, page+1-len(l.pages))[:page+1]
	}
	if l.pages[page] == nil {
		l.pages[page] = new([linesPerPage]lineState)
	}
	return &l.pages[page][line%linesPerPage]
}

// recordInput notes a record of the input, and reports whether it must be submitted.
func (l *lineTracker) recordInput(r record) (isNew bool) {
	e := l.at(r.line)
	e.read = true
	l.records++
	if !e.done {
		l.pending++
	}
	return !e.done && e.checksum == 0
}

// recordResult notes a result, and reports whether it is the first of its line.
func (l *lineTracker) recordResult(line int, succeeded bool) (isFirst bool) {
	e := l.at(line)
	if e.done {
		return false
	}
	e.done = true
	l.done++
	if !succeeded {
		l.failed++
	}
	if e.read {
		l.pending--
	}
	return true
}

// inputChangedError says that the input is not that of an earlier run.
type inputChangedError struct{ line int }

func (e inputChangedError) Error() string {
	return fmt.Sprintf("the input has changed at line %d since the results were begun: restore it, or use another file for --results", e.line)
}

// checkUnchanged checks r, which follows the record in the line previous, against what weir has accepted.
func (l *lineTracker) checkUnchanged(previous int, r record) error {
	if err := l.checkNoneAcceptedBetween(previous+1, r.line); err != nil {
		return err
	}
	if sum := l.at(r.line).checksum; sum != 0 && sum != r.checksum() {
		return inputChangedError{r.line}
	}
	return nil
}

// checkNoneAcceptedAfter checks that weir has accepted no line after the last one.
func (l *lineTracker) checkNoneAcceptedAfter(last int) error {
	return l.checkNoneAcceptedBetween(last+1, len(l.pages)*linesPerPage)
}

func (l *lineTracker) checkNoneAcceptedBetween(from, to int) error {
	for line := from; line < to; line++ {
		if l.at(line).checksum != 0 {
			return inputChangedError{line}
		}
	}
	return nil
}
