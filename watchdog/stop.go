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
	if w.reaper.Stop(grace, w.kill) && !errors.Is(err, ErrKilled) {
		w.log.printf("the handler still runs %s after SIGTERM (kill_grace): killing it", w.cfg.KillGrace)
	}
	if w.child == nil {
		return
	}
	<-w.child.Done()
	w.stopForwarding()
	copied := make(chan struct{})
	go func() { w.handlerOutput.Wait(); close(copied) }()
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
