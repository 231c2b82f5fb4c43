package dataset

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"

	"golang.org/x/sys/unix"
)

// openFiles opens the journal and the results, and reads what earlier runs have written.
func (r *Run) openFiles() (err error) {
	request := r.Function + r.Path
	if r.ResultsFile == "" {
		r.journal.file, err = os.CreateTemp("", "weir-calls-")
		if err != nil {
			return fmt.Errorf("%w: set TMPDIR, or use --results FILE", err)
		}
		return errors.Join(os.Remove(r.journal.file.Name()), r.journal.reset(request))
	}
	info, err := os.Stat(r.ResultsFile)
	isNew, journalName := errors.Is(err, fs.ErrNotExist), r.ResultsFile+journalSuffix
	if err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("--results %s: expected a regular file; without the flag, the results go to stdout", r.ResultsFile)
	}
	if _, journalErr := os.Stat(journalName); err == nil && journalErr != nil {
		if info.Size() > 0 {
			return fmt.Errorf("%s exists, but %s does not, so it cannot be continued: delete it, or use another file for --results", r.ResultsFile, journalName)
		}
		isNew = true
	}
	r.journal.file, err = os.OpenFile(journalName, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	if err := unix.Flock(int(r.journal.file.Fd()), unix.LOCK_EX|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		return fmt.Errorf("another weir calls submit writes to %s: wait for it, or use another file for --results", r.ResultsFile)
	}
	// The results are created after the journal has begun, so a journal without them is that of a run that the user has discarded.
	if isNew {
		err = r.journal.reset(request)
	} else {
		err = r.journal.load(request, &r.ledger)
	}
	if err != nil {
		return err
	}
	r.results, err = os.OpenFile(r.ResultsFile, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	r.Output = r.results
	return r.loadResults()
}

func (r *Run) loadResults() error {
	number, damaged := 0, false
	err := eachLine(r.results, func(text []byte) bool {
		var result struct {
			Line  int
			State string
		}
		number++
		damaged = json.Unmarshal(text, &result) != nil || result.Line < 1 || result.Line > math.MaxInt32
		if !damaged {
			r.ledger.recordResult(result.Line, result.State == statusSucceeded)
		}
		return !damaged
	})
	if damaged {
		return fmt.Errorf("line %d of %s is not a result: undo that change, or use another file for --results", number, r.ResultsFile)
	}
	return errors.Join(err, truncatePartialLine(r.results))
}

func (r *Run) close() error {
	_ = r.journal.file.Close() // nil if open has failed
	if r.results == nil {
		return nil
	}
	return r.results.Close()
}
