package handler

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/http/proxy"
)

// Right after a hibernation, a handler acts on all that it has missed. A master kills the workers that it has not
// heard from, and a reloader restarts the server for a file that has changed.

const (
	// That moment lasts for postResumeCheckCount times postResumeCheckInterval. puma looks at its workers every five seconds.
	postResumeCheckCount    = 4
	postResumeCheckInterval = 1500 * time.Millisecond
	// relistenTimeout is how long a request that has broken then waits for the server to listen again.
	relistenTimeout = 20 * time.Second
	// maxResendAttempts limits how often it is sent, because it may be the cause.
	maxResendAttempts = 2
)

// ErrRetryAfterRestart means that a request has got no response, and should wait for the next start of the handler.
var ErrRetryAfterRestart = errors.New("the handler is being started again")

// watchAfterResume reports which of the processes end right after their hibernation.
func (s *Supervisor) watchAfterResume(ctx context.Context, processes []proctable.Process) {
	defer s.resumed.Store(nil)
	for range postResumeCheckCount {
		if wait.Sleep(ctx, postResumeCheckInterval) != nil && s.State() != Pausing || s.cfg.Draining() {
			return
		}
		var ended []string
		running := s.cfg.Reaper.Processes()
		processes = slices.DeleteFunc(processes, func(p proctable.Process) bool {
			gone := !proctable.Contains(running, p.PID)
			if gone && p.Name() != "sleep" { // that one is meant to end
				ended = append(ended, fmt.Sprintf("%d (%q)", p.PID, p.Name()))
			}
			return gone
		})
		if ended != nil {
			s.cfg.OnEvent(ProcessesLost{ended})
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// sendAfterResume is send for a request that may be repeated if it gets no response.
func (s *Supervisor) sendAfterResume(rw Response, r *http.Request, exec, write time.Time) error {
	last := wait.Earlier(time.Now().Add(relistenTimeout), wait.Earlier(exec, write)).Add(-2 * maxLoadingRetryDelay)
	breaks := 0
	for pause := minLoadingRetryDelay; ; pause = min(2*pause, maxLoadingRetryDelay) {
		err := s.proxyRequest(rw, r, exec, write)
		if errors.Is(err, proxy.ErrBadResponse) {
			breaks++
			pause = maxLoadingRetryDelay // the port of a server that exits stays open for a moment
		} else if !errors.Is(err, proxy.ErrUnreachable) {
			return err
		}
		if rw.ResponseStarted() || breaks == maxResendAttempts || time.Now().After(last) {
			return err
		}
		if wait.Sleep(r.Context(), pause) != nil || s.cfg.Draining() {
			return err
		}
		if s.BlocksRequests() {
			return ErrRetryAfterRestart
		}
	}
}
