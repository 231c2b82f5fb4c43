// Package dataset is weir calls submit: it queues one asynchronous call for each record of a file, and collects the results.
//
// The server keeps no state for a dataset. Each call has the record's number in its X-Call-Id, which lets the command
// find its results among all ended calls, and an Idempotency-Key, which makes it safe to send again. A journal stores the
// IDs of the calls. Only an ID identifies a result for certain, because a handler may pass its X-Call-Id on to other
// calls.
package dataset

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"slices"
	"strings"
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
	// Input is read twice if it is a regular file: first to count and check it. What is added to it meanwhile is not read.
	Input io.Reader
	// Format is empty unless the user has chosen one.
	Format Format
	// Dialect replaces that of an earlier run, field by field.
	Dialect Dialect
	// Columns is nil, or names the columns of a table without a header. It needs FormatCSV.
	Columns []string
	// HeaderLine is 0, or the line of a table's header, from 1. It needs FormatCSV, and excludes Columns.
	HeaderLine int
	// The results go to ResultsFile, or without one to Output. Encode writes one of them with a single Write.
	ResultsFile string
	Output      io.Writer
	Encode      func(to io.Writer, r Result) error
	// NoWait ends the run when all records are queued.
	NoWait bool
	// RetryFailed runs the records again that have no whole, successful result in ResultsFile.
	RetryFailed bool
	// WithInput copies each record into its result.
	WithInput bool
	Notef     func(format string, args ...any)
}

// Progress is the state of a Run. Its numbers include earlier runs with the same results.
type Progress struct {
	// Total is 0 while the number of records is unknown. Read of them have been read.
	Total, Read  int
	Done, Failed int
	// Earlier is how many of Done are of earlier runs.
	Earlier int
	// Retrying counts the calls that have had a failed attempt, and have not ended.
	Retrying int
	// Failures divides Failed.
	Failures []FailureCount
}

// Run processes one dataset.
type Run struct {
	Config
	link  retryingClient
	noted sync.Map     // the formats of noteOnce
	input inputOptions // only for the goroutine that reads the input

	mu        sync.Mutex // guards the fields below, and the writes to the files
	journal   journal
	results   *os.File // nil without ResultsFile
	ledger    lineTracker
	total     int
	earlier   int
	submitted bool // the whole input
	// hasStaleResults is true if the file has results that no longer count.
	hasStaleResults bool
}

// New returns a Run that has not begun.
func New(cfg Config) *Run {
	r := &Run{Config: cfg, earlier: math.MaxInt} // until it is prepared, all results are earlier ones
	r.link = retryingClient{connect: cfg.Weir, notef: cfg.Notef, weir: cfg.Weir()}
	return r
}

// Progress may be called at any time.
func (r *Run) Progress() Progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	return Progress{
		Total: r.total, Read: r.ledger.records, Done: r.ledger.done, Failed: r.ledger.failed, Earlier: min(r.earlier, r.ledger.done),
		Retrying: r.ledger.retrying, Failures: slices.Clone(r.ledger.failures),
	}
}

// Execute returns when each record has its result. If ctx ends before, it waits only for the records that are on their way.
func (r *Run) Execute(ctx context.Context) (err error) {
	defer func() { err = errors.Join(cmp.Or(err, r.locked(r.dropStaleResults)), r.close()) }()
	c := &resultCollector{Run: r}
	file, err := asInputFile(r.Input)
	if err != nil {
		return err
	}
	if err := r.prepare(ctx, c, file); err != nil {
		return err
	}
	defer r.noteGrowth(file)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return r.submitAll(ctx) })
	if !r.NoWait {
		group.Go(func() error { return c.followResults(ctx) })
	}
	return group.Wait()
}

func (r *Run) locked(do func() error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return do()
}

// noteGrowth says so if the input, which is nil for a pipe, has more than was read.
func (r *Run) noteGrowth(file *inputFile) {
	if file == nil {
		return
	}
	if info, err := file.file.Stat(); err == nil && info.Size() > file.size {
		r.Notef("%s has grown during the run, and what was added is not sent; with --results, the same command sends it", file.file.Name())
	}
}

// prepare does all that comes before the first call. The file is nil for a pipe.
func (r *Run) prepare(ctx context.Context, c *resultCollector, file *inputFile) error {
	if err := r.locked(r.openFiles); err != nil {
		return err
	}
	if err := r.chooseFormat(file); err != nil {
		return err
	}
	// What has failed since the last run must be known before the input is compared.
	err := c.readNewResults(ctx)
	if err == nil && r.RetryFailed {
		err = c.lookUpMissingResults(ctx, maxUnfinishedBeforeRetry)
	}
	if err == nil && file != nil {
		err = r.locked(func() error { return r.checkFile(ctx, file) })
		r.Input = file.reader()
	}
	if err == nil && r.RetryFailed {
		err = r.forgetFailures(ctx)
	}
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.earlier = r.ledger.done
	return r.dropStaleResults()
}

// chooseFormat sets Format, WithInput and input. A run that has begun keeps them.
func (r *Run) chooseFormat(file *inputFile) (err error) {
	begun, chosen := r.journal.format, r.Format
	switch {
	case begun != "" && r.Columns != nil && !slices.Equal(r.Columns, r.journal.columns):
		return errors.New("the results were begun without these --columns: omit the flag, or use another file for --results")
	case begun != "" && r.HeaderLine > 0 && r.journal.columns != nil:
		return otherHeaderError(r.HeaderLine)
	case begun != "" && chosen != "" && chosen != begun.flagValue():
		return fmt.Errorf("the results were begun without --format %s: omit the flag, or use another file for --results", chosen)
	case r.WithInput && r.journal.hasCalls && !r.journal.hasInputs:
		return errors.New("the results were begun without --with-input: omit the flag, or use another file for --results")
	}
	r.WithInput = r.WithInput || r.journal.hasInputs
	r.input = r.inputOptions()
	r.Format = cmp.Or(begun, chosen)
	if file != nil && begun == "" {
		r.Format, err = file.format(chosen, &r.input)
		if err != nil {
			return err
		}
	}
	r.Format = cmp.Or(r.Format, FormatLines)
	if r.Dialect.Quotes != "" && r.Format != FormatCSV && r.Format != formatRows {
		return errors.New("--quotes is for tables: omit it, or add --format csv")
	}
	return nil
}

// inputOptions combines the flags with the journal. If another dialect changes a queued record, the check of the input notices.
func (r *Run) inputOptions() inputOptions {
	o := inputOptions{Dialect: r.Dialect, columns: r.Columns, headerLine: r.HeaderLine}
	j := &r.journal
	if j.format == "" {
		return o
	}
	o.columns, o.layout, o.queued = j.columns, j.layout, j.queued
	o.Encoding = cmp.Or(o.Encoding, j.dialect.Encoding)
	o.Separator = cmp.Or(o.Separator, j.dialect.Separator)
	o.Quotes = cmp.Or(o.Quotes, j.dialect.Quotes)
	if o.Dialect != j.dialect {
		o.forgetLayout()
	}
	if j.Version < firstVersionWithDialect {
		o.olderVersion = j.Version
	}
	return o
}

// checkFile reads the whole input, and counts its records. It needs mu.
func (r *Run) checkFile(ctx context.Context, file *inputFile) error {
	check := inputCheck{ledger: &r.ledger, failedMayChange: r.RetryFailed}
	err := eachRecord(file.reader(), r.Format, &r.input, r.noteOnce, func(rec record) error {
		r.total++
		noteDoubts(rec, file.extension, r.noteOnce)
		return cmp.Or(check.next(rec), ctx.Err())
	})
	if err != nil {
		return err
	}
	if r.total == 1 && (r.Format == FormatJSON || strings.HasSuffix(file.extension, "json") && file.extension != ".ndjson") {
		r.Notef("the file has only one record; if the records lie inside it, pipe them in with jq -c '.NAME[]'")
	}
	return check.end()
}

// recordResult is that of the ledger. It needs mu.
func (r *Run) recordResult(result *Result) (isFirst bool) {
	if result.failureKind() == "" {
		delete(r.journal.inputs, result.Line)
	}
	return r.ledger.recordResult(result)
}

// writeResult writes a result, unless its line has one. It needs mu.
func (r *Run) writeResult(result Result) (err error) {
	result.InputCopy, err = r.journal.input(result.Line)
	if err != nil || !r.recordResult(&result) {
		return err
	}
	switch {
	case result.State == statusRejected:
		r.Notef("line %d was not queued: %s", result.Line, result.Reason)
	case result.State == statusExpired:
		r.noteOnce("the result of line %d has expired (WEIR_ASYNC_RESULT_TIME), and others may have too: look for the state %q", result.Line, statusExpired)
	case result.State != statusSucceeded:
		r.noteOnce("line %d is the first that has failed: %s", result.Line, result.explain())
	case result.Cut:
		r.noteOnce(`the response to line %d has %d bytes, which is too large to be stored: %s. All such results have "cut":true`, result.Line, result.Size, result.cutRemedy)
	}
	return r.Encode(r.Output, result)
}

// noteOnce is a noteFunc.
func (r *Run) noteOnce(format string, args ...any) {
	if _, noted := r.noted.LoadOrStore(format, true); !noted {
		r.Notef(format, args...)
	}
}
