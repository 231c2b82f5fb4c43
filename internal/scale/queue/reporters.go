package queue

import (
	"context"
	"crypto/rand"
	"net/http"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/progress"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// progressReporters lets the handlers of running attempts report their progress. Each delivery gets a URL with a random token,
// which says nothing about the call's ID, and ends with the delivery.
type progressReporters struct {
	board *progress.Board
	// ownURL is Config.OwnURL.
	ownURL func() string

	mu      sync.Mutex
	byToken map[string]*progressReporter
}

type progressReporter struct {
	job *job
	// reported is the attempt of the last report, or 0. The gateway can begin a delivery anew in another pod.
	reported progress.Attempt
}

// attemptOf tells a call's attempts apart by their start, because their number repeats after a crash of weir.
func attemptOf(id storage.ID, call *storage.Call) progress.Attempt {
	return progress.Attempt(claimKey(id) ^ uint64(call.Started.UnixNano()))
}

// begin adds the URL to the header of a delivery, in place of any that the caller has sent. Call end after the delivery.
func (p *progressReporters) begin(j *job, header http.Header) (token string) {
	base := p.ownURL()
	if base == "" {
		delete(header, contract.HeaderProgressURL)
		return ""
	}
	token = rand.Text()
	header[contract.HeaderProgressURL] = []string{base + contract.ProgressPath + token}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.byToken[token] = &progressReporter{job: j}
	return token
}

func (p *progressReporters) end(token string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.byToken[token]; r != nil {
		p.withdraw(r)
		delete(p.byToken, token)
	}
}

// withdraw removes the last report of r. The caller holds mu.
func (p *progressReporters) withdraw(r *progressReporter) {
	if r.reported != 0 {
		p.board.Set(r.reported, "", time.Time{})
	}
}

func (p *progressReporters) knows(token string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.byToken[token] != nil
}

func (p *progressReporters) report(token, text string) (accepted bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.byToken[token]
	if r == nil {
		return false
	}
	rec := r.job.record()
	if rec.State != storage.StateRunning {
		return false
	}
	if attempt := attemptOf(r.job.id, &rec.Call); attempt != r.reported {
		p.withdraw(r)
		r.reported = attempt
	}
	p.board.Set(r.reported, text, time.Now())
	return true
}

// withProgress returns a call with its latest report, if it runs.
func (p *progressReporters) withProgress(id storage.ID, call storage.Call) storage.Call {
	if call.State == storage.StateRunning {
		call.Progress = p.board.Latest(attemptOf(id, &call), time.Now())
	}
	return call
}

// share sends the reports to the other instances until ctx ends, also during a drain.
func (p *progressReporters) share(ctx context.Context, store storage.Store) {
	for wait.Sleep(ctx, progress.ShareInterval) == nil {
		now := time.Now()
		p.board.ForgetSilentInstances(now)
		if snapshot := p.board.Snapshot(now); snapshot != nil {
			_ = store.Notify(append([]byte{notifyProgress}, snapshot...)) // the next one repeats it
		}
	}
}

// ReportProgress sets the progress of the attempt that has got a token. It calls readText only if the token is valid.
// The error is ErrNotFound if that attempt does not run, or that of readText.
func (q *Queue) ReportProgress(token string, readText func() (string, error)) error {
	if !q.reporters.knows(token) {
		return storage.ErrNotFound
	}
	text, err := readText()
	if err != nil {
		return err
	}
	if !q.reporters.report(token, text) {
		return storage.ErrNotFound
	}
	return nil
}
