package dataset

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// openFiles opens the journal and the results, and reads what earlier runs have written.
func (r *Run) openFiles() (err error) {
	request := r.Function + r.Path
	r.journal.inputs = map[int]fileSection{}
	if r.ResultsFile == "" {
		r.journal.file, err = os.CreateTemp("", "weir-calls-")
		if err != nil {
			return fmt.Errorf("%w: set TMPDIR, or use --results FILE", err)
		}
		return errors.Join(os.Remove(r.journal.file.Name()), r.journal.reset(request))
	}
	info, err := os.Stat(r.ResultsFile)
	isNew, journalName := errors.Is(err, fs.ErrNotExist), r.ResultsFile+JournalSuffix
	if err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("--results %s: expected a regular file; without the flag, the results go to stdout", r.ResultsFile)
	}
	if _, journalErr := os.Stat(journalName); err == nil && journalErr != nil {
		if info.Size() > 0 {
			return fmt.Errorf("%s exists, but %s does not, so it has no results that can be continued: use another file for --results", r.ResultsFile, journalName)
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
		if err == nil && r.journal.format == "" && !r.journal.hasCalls { // no record was sent, so an older version need not be kept
			err = r.journal.reset(request)
		}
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
	err := r.eachResult(func(result *Result, _ []byte) error {
		if r.ledger.isStale(result) {
			r.hasStaleResults = true
		} else {
			r.recordResult(result)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return truncatePartialLine(r.results)
}

// eachResult passes the results in the file to do, without their responses.
func (r *Run) eachResult(do func(result *Result, text []byte) error) (failure error) {
	number := 0
	err := eachLine(r.results, 0, func(text []byte, _ int64) bool {
		var head struct {
			Line, Status      int
			ID, State, Reason string
			Cut               bool
		}
		number++
		if json.Unmarshal(text, &head) != nil || head.Line < 1 || head.Line > math.MaxInt32 {
			failure = fmt.Errorf("line %d of %s is not a result: undo that change, or use another file for --results", number, r.ResultsFile)
		} else {
			failure = do(&Result{Line: head.Line, Status: head.Status, ID: head.ID, State: head.State, Reason: head.Reason, Cut: head.Cut}, text)
		}
		return failure == nil
	})
	return cmp.Or(failure, err)
}

// dropStaleResults replaces the file by one without the results that no longer count. It needs mu.
func (r *Run) dropStaleResults() error {
	if !r.hasStaleResults {
		return nil
	}
	name, err := filepath.EvalSymlinks(r.ResultsFile)
	if err != nil {
		return err
	}
	info, err := r.results.Stat()
	if err != nil {
		return err
	}
	temporary := name + "." + r.journal.Run + ".tmp"
	_ = os.Remove(temporary) // a killed run may have left it
	f, err := os.OpenFile(temporary, os.O_RDWR|os.O_CREATE|os.O_EXCL|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_ = f.Chmod(info.Mode()) // not every file system has modes
	to := bufio.NewWriterSize(f, readBufferSize)
	err = r.eachResult(func(result *Result, text []byte) (err error) {
		if r.ledger.at(result.Line).done && !r.ledger.isStale(result) {
			_, err = to.Write(text)
		}
		return err
	})
	err = cmp.Or(err, to.Flush(), f.Sync(), r.journal.file.Sync())
	if err == nil {
		err = os.Rename(temporary, name)
	}
	if err != nil {
		return errors.Join(err, f.Close(), os.Remove(temporary))
	}
	old := r.results
	r.results, r.Output, r.hasStaleResults = f, f, false
	return old.Close()
}

func (r *Run) close() error {
	_ = r.journal.file.Close() // nil if open has failed
	if r.results == nil {
		return nil
	}
	return r.results.Close()
}
