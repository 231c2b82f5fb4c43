package embedded

import (
	"context"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// After a failed write or sync, the files in the kernel's cache may have more than those on the disk, and later syncs still
// succeed. So nothing counts as stored until the server has stopped, and the ends of its streams were written anew.

// writeFailureCheckInterval is the time between two checks whether the server can write.
const writeFailureCheckInterval = 500 * time.Millisecond

// Outage returns why the store cannot write, or nil. It wraps storage.ErrUnavailable.
func (e *Server) Outage() error {
	// restart stores the cause before the log is cleared, so in this order one of the two has it.
	hasFailed := e.log.cannotWrite.Load()
	if cause := e.outage.Load(); cause != nil {
		return *cause
	}
	if hasFailed {
		return e.describeOutage()
	}
	return nil
}

func (e *Server) describeOutage() error {
	return fmt.Errorf("%w: it cannot write to %s (%s); check the disk and its free space, and weir goes on by itself", storage.ErrUnavailable, e.cfg.Dir, e.log.writeError())
}

// restartAfterWriteFailures restarts the server after a write error, for example because the disk was full, as soon as
// the disk works. Until then the server does not respond.
func (e *Server) restartAfterWriteFailures(ctx context.Context) {
	for wait.Sleep(ctx, writeFailureCheckInterval) == nil {
		if e.log.cannotWrite.Load() || !e.server().JetStreamEnabled() {
			e.restart(ctx)
		}
	}
}

// restart gives up only when ctx ends.
func (e *Server) restart(ctx context.Context) {
	e.outage.Store(new(e.describeOutage()))
	e.cfg.Log.Error("the store of calls cannot write; asynchronous calls are rejected until it can", "dir", e.cfg.Dir, "error", e.log.text())
	for e.tryRestart(ctx) != nil {
		e.stop()
		if wait.Sleep(ctx, writeFailureCheckInterval) != nil {
			return
		}
	}
	e.takeOverStreams()
	e.outage.Store(nil)
	e.cfg.Log.Info("the store of calls can write again", "dir", e.cfg.Dir)
}

func (e *Server) tryRestart(ctx context.Context) error {
	e.stop()
	if err := e.disk.check(0, func() bool { return false }); err != nil {
		return err
	}
	if err := natsfile.RewriteLastBlocks(e.cfg.Dir); err != nil {
		return err
	}
	if _, err := e.repairBlocks(true); err != nil {
		return err
	}
	if err := e.start(ctx); err != nil {
		return err
	}
	// The server starts without a stream that it could not open.
	for stream := range e.caches {
		if !natsfile.HasStream(e.server(), stream) {
			return fmt.Errorf("stream %s is not open: %s", stream, e.log.text())
		}
	}
	return nil
}

// recoverFromKill prepares the directory of a server that has not stopped in order. That may have followed a failed sync.
func (e *Server) recoverFromKill() error {
	if err := natsfile.CompleteStreamUpdates(e.cfg.Dir); err != nil {
		return err
	}
	// On a full disk, the queued calls must run to make space. If a page is missing there, the next repair keeps the calls after it.
	if free, _, err := e.DiskSpace(); err != nil || free < 0 {
		return err
	}
	return natsfile.RewriteLastBlocks(e.cfg.Dir)
}

// repairBlocks returns the streams that may have lost messages.
func (e *Server) repairBlocks(killed bool) (damaged []string, _ error) {
	repairs, err := natsfile.RepairBlocks(e.cfg.Dir, killed)
	for _, r := range repairs {
		if r.Copy == "" {
			e.cfg.Log.Warn("weir was killed while it was writing; deleting the incomplete end, which was not acknowledged", "file", r.File, "bytes", r.Bytes)
			continue
		}
		damaged = append(damaged, r.Stream)
		e.cfg.Log.Error("a file of the store is damaged; any calls or results in that part are lost, and the others are kept; check the disk",
			"file", r.File, "bytes", r.Bytes, "copy", r.Copy)
	}
	return damaged, err
}

// DamagedStreams returns the streams from which Start has removed damaged messages, once for each file.
func (e *Server) DamagedStreams() []string { return e.damaged }
