package dataset

import (
	"fmt"
	"slices"
)

// lineTracker has the state of each line, in 16 bytes. It is not safe for concurrent use.
type lineTracker struct {
	// pages are allocated as they are needed, so that nothing is copied while the input grows.
	pages []*[linesPerPage]lineState
	// records is how many have been read in this run, and pending how many of these have no result.
	records, pending int
	// done and failed count results, also those of earlier runs.
	done, failed int
	// retrying counts the lines whose calls have had a failed attempt, and have not ended.
	retrying int
	// failures counts the failed results by their kind.
	failures []FailureCount
}

// FailureCount is the number of results of one kind, such as "with status 500".
type FailureCount struct {
	Kind  string
	Count int
}

const linesPerPage = 1 << 12

type lineState struct {
	// checksum is that of the record, and call that of its call's ID. Both are 0 until weir has accepted the line.
	checksum, call uint32
	// round counts the line's earlier calls.
	round uint16
	// failure is 1 plus the index in failures, or 0.
	failure              uint16
	read, done, retrying bool
	// seenEarly is true if the feed had a call with this line's number before the ID of its own was known.
	seenEarly bool
}

// callChecksum is 0 only without an ID.
func callChecksum(id string) uint32 {
	if id == "" {
		return 0
	}
	return record{body: []byte(id)}.checksum()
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

func (l *lineTracker) recordAccepted(c acceptedCall) {
	e := l.at(c.line)
	e.checksum, e.call = c.checksum, callChecksum(c.id)
}

// awaits reports whether a call is that of the line, and its result is missing.
func (l *lineTracker) awaits(line int, id string) bool {
	e := l.at(line)
	return !e.done && e.call == callChecksum(id)
}

// isStale reports whether a result is that of an earlier call of its line.
func (l *lineTracker) isStale(r *Result) bool {
	e := l.at(r.Line)
	return e.round > 0 && e.call != callChecksum(r.ID)
}

func (l *lineTracker) recordRetrying(line int) {
	if e := l.at(line); !e.retrying {
		e.retrying = true
		l.retrying++
	}
}

// recordResult notes a result, and reports whether it is the first of its line.
func (l *lineTracker) recordResult(r *Result) (isFirst bool) {
	e := l.at(r.Line)
	if e.done {
		return false
	}
	if kind := r.failureKind(); kind != "" {
		i := slices.IndexFunc(l.failures, func(f FailureCount) bool { return f.Kind == kind })
		if i < 0 {
			i, l.failures = len(l.failures), append(l.failures, FailureCount{Kind: kind})
		}
		e.failure = uint16(i + 1)
	}
	if e.retrying {
		l.retrying--
	}
	e.done, e.retrying = true, false
	l.countResult(e, 1)
	return true
}

// beginRound forgets the call and the result of a line.
func (l *lineTracker) beginRound(line int) {
	e := l.at(line)
	if e.done {
		l.countResult(e, -1)
	}
	*e = lineState{round: e.round + 1, read: e.read, retrying: e.retrying}
}

func (l *lineTracker) countResult(e *lineState, n int) {
	l.done += n
	if e.failure > 0 {
		l.failed += n
		l.failures[e.failure-1].Count += n
	}
	if e.read {
		l.pending -= n
	}
}

// inputCheck compares the input with what weir has accepted.
type inputCheck struct {
	ledger *lineTracker
	// failedMayChange is true if the failed lines are about to run again.
	failedMayChange bool
	last            int
}

// next checks a record, and that no accepted line is missing before it.
func (c *inputCheck) next(r record) error {
	if err := c.noneBefore(r.line); err != nil {
		return err
	}
	c.last = r.line
	return c.compare(r.line, r.checksum())
}

// end checks that weir has accepted no line after the last record.
func (c *inputCheck) end() error { return c.noneBefore(len(c.ledger.pages) * linesPerPage) }

func (c *inputCheck) noneBefore(end int) error {
	for line := c.last + 1; line < end; line++ {
		if err := c.compare(line, 0); err != nil {
			return err
		}
	}
	return nil
}

func (c *inputCheck) compare(line int, checksum uint32) error {
	e, advice := c.ledger.at(line), "restore it, or use another file for --results"
	switch {
	case checksum == 0 && (e.checksum != 0 || e.round > 0 || e.done && c.failedMayChange): // a record is missing
	case e.checksum == 0 || e.checksum == checksum || e.failure > 0 && c.failedMayChange:
		return nil
	case e.failure > 0:
		advice = "that record has failed, so add --retry-failed to run it as it is now"
	}
	return fmt.Errorf("the input has changed at line %d since the results were begun: %s", line, advice)
}
