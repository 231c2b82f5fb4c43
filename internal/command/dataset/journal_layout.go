package dataset

import "io"

// recoverLayout returns the layout that reproduces most of the records which the run has queued, or nil if none reproduces any.
// A journal of version 2 or 3 has no layout, and that of an edited table is outdated. Preferred wins a tie, and may be nil.
func (s tableSample) recoverLayout(preferred *tableLayout, o *inputOptions) (best *tableLayout) {
	if len(o.queued) == 0 {
		return nil
	}
	most := 0
	try := func(layout *tableLayout) {
		if count := s.countQueued(layout, o); count > most {
			best, most = layout, count
		}
	}
	if preferred != nil {
		try(preferred)
	}
	for _, separator := range s.possibleSeparators(string(noSeparator) + separators) {
		quotes := s.allRows(separator).quoteMode
		for _, r := range s.rows(separator) {
			try(&tableLayout{Separator: separator, HeaderLine: r.line, HeaderRow: r.row, quoteMode: quotes})
			if o.queued[r.row] != 0 { // a record, so no header is below it
				break
			}
		}
	}
	return best
}

// countQueued returns how many records of s are the same with a layout as when they were queued.
func (s tableSample) countQueued(layout *tableLayout, o *inputOptions) (count int) {
	_, s = s.cut(layout.HeaderLine)
	s.rest = nil
	in := s.csvReader(layout, o, func(string, ...any) {})
	for {
		r, err := in.next()
		if err == io.EOF || err != nil && in.header == nil {
			return count
		}
		if err == nil && o.queued[r.line] == r.checksum() {
			count++
		}
	}
}
