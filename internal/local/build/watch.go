package build

import (
	"context"
	"path/filepath"
	"sync"
	"time"
)

const (
	// stackInterval is how often Watch reads the stack file and its environment files, which are few and small.
	stackInterval = 300 * time.Millisecond
	// truncatedFileDelay is how long Watch waits for the rest of a file that has only lost its last lines.
	truncatedFileDelay = 3 * time.Second
	// maxStackWait ends a build's wait for a stack file that keeps changing.
	maxStackWait = 2 * truncatedFileDelay
)

// Server runs the functions of a Project.
type Server interface {
	// ApplyChanges calls Project.Load, and runs its functions.
	ApplyChanges()
	// RejectStack reports that the stack file is invalid.
	RejectStack(error)
	// DirectoriesInUse returns the working directories of replicas that run, or may start before the next Load. It first
	// waits until the processes of a killed weir have ended.
	DirectoriesInUse() []string
}

// Watch follows the stack file and the sources, and passes each change on to the server. It returns when ctx is done.
func (p *Project) Watch(ctx context.Context, server Server) {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { p.prune(ctx, server.DirectoriesInUse) })
	followed := map[*projectFunction]bool{}
	var edits debouncer
	release, _ := filepath.EvalSymlinks(p.dir)
	for tick := time.Tick(stackInterval); ; {
		for _, f := range p.allFunctions() {
			if !followed[f] {
				followed[f] = true
				running.Go(func() { f.follow(ctx, server.DirectoriesInUse) })
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-p.changed:
			server.ApplyChanges()
		case <-tick:
			// No notification tells that a link above the project has moved.
			if now, err := filepath.EvalSymlinks(p.dir); err == nil && now != release {
				release = now
				for f := range followed {
					f.watcher.Hurry()
				}
			}
			if !p.hasStackChanged(&edits) {
				continue
			}
			if err := p.readStack(); err != nil {
				p.printPrefixed("weir up", "the last version stays in use: "+err.Error())
				server.RejectStack(err)
			} else {
				server.ApplyChanges()
			}
		}
	}
}

// publish makes Watch pass a new result of Load on.
func (p *Project) publish() {
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// Refresh reads the stack file now. Watch then builds each function whose last build has failed or of which any file
// has changed, even one that is no source.
func (p *Project) Refresh() {
	p.mu.Lock()
	for _, f := range p.functions {
		f.refresh = true
	}
	p.mu.Unlock()
	_ = p.readStack() // Load returns the error
}

// awaitStack waits until Watch has read an edit of the stack file. Code that comes together with new keys or variables, as
// from git pull, must not run without them.
func (p *Project) awaitStack(ctx context.Context) {
	isRead := func() bool {
		p.reading.Lock()
		defer p.reading.Unlock()
		sum, _ := p.reader.CurrentChecksum()
		return sum == p.reader.LastReadChecksum()
	}
	for end := time.Now().Add(maxStackWait); !isRead() && ctx.Err() == nil && time.Now().Before(end); {
		time.Sleep(stackInterval / 4)
	}
}

func (p *Project) hasStackChanged(edits *debouncer) bool {
	p.reading.Lock()
	defer p.reading.Unlock()
	sum, shortened := p.reader.CurrentChecksum()
	return edits.isSettled(sum, shortened) && sum != p.reader.LastReadChecksum()
}

// debouncer tells when files have stopped changing: editors may still be writing.
type debouncer struct {
	sum   string
	since time.Time
}

// isSettled takes the checksum of the files at each stackInterval.
func (d *debouncer) isSettled(sum string, shortened bool) bool {
	if sum != d.sum {
		d.sum, d.since = sum, time.Now()
		return false
	}
	return !shortened || time.Since(d.since) >= truncatedFileDelay
}
