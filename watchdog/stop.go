package watchdog

import (
	"context"
	"errors"
	"net/http"
	"time"
)

// hasDescendants reports whether a process of the handler still runs: in its process
// group, or as a daemon.
func (w *Watchdog) hasDescendants() bool { return w.reaper.Running() }

// stop ends all connections and processes. err is the result of Run. The connections are
// closed first, so that no client takes the end of a process for the end of its response.
func (w *Watchdog) stop(err error) {
	w.closeServers()
	w.monitor.Wait()
	w.reaper.SpareNone()
	w.stopHandler(err)
	ctx, cancel := context.WithTimeout(context.Background(), abortTime)
	defer cancel()
	<-w.awaitReleased(ctx)
}

// stopHandler stops all processes and collects their last output. After ErrKilled, they are
// killed immediately.
func (w *Watchdog) stopHandler(err error) {
	grace := w.cfg.KillGrace
	if !w.killAt.IsZero() {
		grace = time.Until(w.killAt)
	}
	w.stopProcesses(grace, errors.Is(err, ErrKilled))
}

// stopProcesses is stopHandler with the time until SIGKILL. If that is expected, it is not logged.
func (w *Watchdog) stopProcesses(grace time.Duration, expectKill bool) {
	if w.reaper.Stop(grace, w.kill) && !expectKill {
		w.log.printf("the handler still runs %s after SIGTERM (kill_grace): killing it", w.cfg.KillGrace)
	}
	if w.child == nil {
		return
	}
	<-w.child.Done()
	w.stopForwarding()
	w.child = nil
	w.childPID.Store(0)
	output, copied := w.handlerOutput, make(chan struct{})
	go func() { output.Wait(); close(copied) }()
	select {
	case <-copied:
	case <-time.After(outputTimeout):
	}
}

// holdSlot keeps the slot of a request until done is closed: its processes still use resources.
func holdSlot(rw http.ResponseWriter, done <-chan struct{}) {
	if ww, ok := rw.(*response); ok {
		ww.lingering = done
	}
}

// releaseLater calls release when the processes of the request have exited.
func (w *response) releaseLater(release func()) {
	go func() {
		<-w.lingering
		release()
	}()
}
