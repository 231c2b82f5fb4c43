package embedded

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// recordCommitPause is the least time between two syncs of the records, unless one is urgent.
const recordCommitPause = 20 * time.Millisecond

// committer lets all who wait for a stream share one sync.
type committer struct {
	server *Server
	pause  time.Duration
	// first is synced before the stream itself. It may be nil.
	first *committer

	syncing sync.Mutex // guards tail and began
	tail    *natsfile.Tail
	began   time.Time

	mu   sync.Mutex
	next *commit // has not begun, so it covers all that has been written
}

type commit struct {
	// hurry ends the pause.
	hurry chan struct{}
	done  chan struct{}
	err   error
}

// newCommitters returns the committers by stream. The server itself syncs each message of the other streams.
func (e *Server) newCommitters() map[string]*committer {
	if !e.cfg.Sync {
		return nil
	}
	items := &committer{server: e}
	return map[string]*committer{
		e.cfg.Queue:   items,
		e.cfg.Letters: {server: e},
		// A call starts before it is synced. If only its record survived, a repetition with its key would count as a duplicate.
		e.cfg.Records: {server: e, pause: recordCommitPause, first: items},
	}
}

// setTail replaces the tail. It is nil while the server syncs the stream itself, or has stopped for good.
func (c *committer) setTail(tail *natsfile.Tail) {
	c.syncing.Lock()
	defer c.syncing.Unlock()
	if c.tail != nil {
		c.tail.Close()
	}
	c.tail = tail
}

// Commit returns when all that a stream has acknowledged is on the disk. It does nothing without Config.Sync.
// urgent is for a client that waits.
func (e *Server) Commit(ctx context.Context, stream string, urgent bool) error {
	c := e.committers[stream]
	if c == nil {
		return nil
	}
	mine := c.join()
	if urgent {
		select {
		case mine.hurry <- struct{}{}:
		default:
		}
	}
	select {
	case <-mine.done:
		return mine.err
	case <-ctx.Done():
		return fmt.Errorf("sync the store: %w: %w", storage.ErrUnavailable, ctx.Err())
	}
}

// join returns the next commit.
func (c *committer) join() *commit {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.next == nil {
		c.next = &commit{hurry: make(chan struct{}, 1), done: make(chan struct{})}
		go c.run(c.next)
	}
	return c.next
}

func (c *committer) run(this *commit) {
	defer close(this.done)
	c.syncing.Lock()
	defer c.syncing.Unlock()
	if pause := c.pause - time.Since(c.began); pause > 0 {
		select {
		case <-time.After(pause):
		case <-this.hurry:
		}
	}
	c.mu.Lock()
	c.next = nil
	c.mu.Unlock()
	c.began = time.Now()
	if c.first != nil {
		earlier := c.first.join()
		<-earlier.done
		this.err = earlier.err
	}
	if c.tail == nil || this.err != nil {
		return
	}
	if err := c.tail.Sync(); err != nil {
		c.server.log.Errorf("Critical write error: %v", err)
	}
	this.err = c.server.Outage() // a sync that follows a failed one succeeds, but proves nothing
}

// commitAll follows a stop, at which the server syncs only the files that it has open.
func (e *Server) commitAll() error {
	ctx, cancel := withTimeout(context.Background())
	defer cancel()
	for stream := range e.committers {
		if err := e.Commit(ctx, stream, true); err != nil {
			return err
		}
	}
	return nil
}
