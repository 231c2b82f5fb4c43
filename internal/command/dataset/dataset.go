// Package dataset is weir calls submit: it queues one asynchronous call for each line of a file, and collects the results.
//
// weir knows nothing of a dataset. Each call has the line's number in its X-Call-Id, by which the client picks its
// results from the feed of ended calls, and an Idempotency-Key, so that it can be sent again. A journal has the IDs, for
// a later run and for calls that are missing in the feed.
package dataset

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/weir-run/weir/internal/command/client"
)

// Config describes a Run. Its functions may be called concurrently.
type Config struct {
	// Weir returns the client. It is called again after each error, because a local weir has a new password after a restart.
	Weir func() *client.Client
	// Function is NAME.NAMESPACE. Path is empty, or begins with / or ?.
	Function, Path string
	Header         http.Header
	// Input is read twice if it is a regular file: first to count and check it.
	Input io.Reader
	// The results go to ResultsFile, or without one to Output. Encode writes one of them with a single Write.
	ResultsFile string
	Output      io.Writer
	Encode      func(to io.Writer, r Result) error
	// NoWait ends the run when all records are queued.
	NoWait bool
	Notef  func(format string, args ...any)
}

// Progress is the state of a Run. Its numbers include earlier runs with the same results.
type Progress struct {
	// Total is 0 while the number of records is unknown. Read of them have been read.
	Total, Read  int
	Done, Failed int
	// Earlier is how many of Done are of earlier runs.
	Earlier int
}

// Run processes one dataset.
type Run struct {
	Config
	link retryingClient

	mu        sync.Mutex // guards the fields below, and the writes to the files
	journal   journal
	results   *os.File // nil without ResultsFile
	ledger    lineTracker
	total     int
	earlier   int
	submitted bool // the whole input
	noted     map[string]bool
}

// New returns a Run that has not begun.
func New(cfg Config) *Run {
	r := &Run{Config: cfg, noted: map[string]bool{}}
	r.link = retryingClient{connect: cfg.Weir, notef: cfg.Notef, weir: cfg.Weir()}
	return r
}

// Progress may be called at any time.
func (r *Run) Progress() Progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	return Progress{Total: r.total, Read: r.ledger.records, Done: r.ledger.done, Failed: r.ledger.failed, Earlier: r.earlier}
}

// Execute returns when each record has its result. If ctx ends before, it waits only for the records that are on their way.
func (r *Run) Execute(ctx context.Context) (err error) {
	defer func() { err = errors.Join(err, r.close()) }()
	if err := r.prepare(); err != nil {
		return err
	}
	c := resultCollector{Run: r}
	// An earlier run may have sent records without learning their IDs. Those with a result are not sent again.
	if err := c.readNewResults(ctx); err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return r.submitAll(ctx) })
	if !r.NoWait {
		group.Go(func() error { return c.followResults(ctx) })
	}
	return group.Wait()
}

func (r *Run) prepare() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.openFiles(); err != nil {
		return err
	}
	r.earlier = r.ledger.done
	f, ok := r.Input.(*os.File)
	if !ok {
		return nil
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return err
	}
	start, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	for in, last := newRecordReader(io.NewSectionReader(f, start, info.Size())), 0; ; r.total++ {
		rec, err := in.next()
		if err == io.EOF {
			return r.ledger.checkNoneAcceptedAfter(last)
		}
		if err == nil {
			err = r.ledger.checkUnchanged(last, rec)
		}
		if err != nil {
			return err
		}
		last = rec.line
	}
}

// writeResult writes a result, unless its line has one.
func (r *Run) writeResult(result Result) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ledger.recordResult(result.Line, result.State == statusSucceeded) {
		return nil
	}
	switch {
	case result.State == statusRejected:
		r.Notef("line %d was not queued: %s", result.Line, result.Reason)
	case result.State == statusExpired:
		r.warnOnce(statusExpired, "the result of line %d has expired (WEIR_ASYNC_RESULT_TIME), and others may have too: look for the state %q", result.Line, statusExpired)
	case result.Cut:
		r.warnOnce("cut", `the response to line %d has %d bytes, and was cut: raise WEIR_ASYNC_RESULT_SIZE. All such results have "cut":true`, result.Line, result.Size)
	}
	return r.Encode(r.Output, result)
}

// warnOnce needs mu.
func (r *Run) warnOnce(kind, format string, args ...any) {
	if !r.noted[kind] {
		r.noted[kind] = true
		r.Notef(format, args...)
	}
}
