package parent

import (
	"encoding/json"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/mask"
)

const (
	// retryInterval is how often a full socket is tried again.
	retryInterval = 20 * time.Millisecond
	// flushTimeout limits how long a weir that does not read delays the exit.
	flushTimeout = 2 * time.Second
)

// outbox writes events in order, and keeps those that the socket does not take at once.
type outbox struct {
	fd   int
	file *os.File // keeps fd open

	mu      sync.Mutex
	backlog []byte // a retry is scheduled while it is not empty
}

func newOutbox(fd int) *outbox {
	_ = unix.SetNonblock(fd, true) // also so that a Read does not occupy a thread
	return &outbox{fd: fd, file: os.NewFile(uintptr(fd), "parent")}
}

func (o *outbox) send(e contract.Event) {
	e.Text = mask.Secrets(e.Text) // as in the log, where weir looks for the same text
	line, _ := json.Marshal(e)
	line = append(line, '\n')
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.backlog) == 0 {
		o.backlog = line
		o.writeLocked()
	} else if e.Kind != contract.EventFailure { // each request can cause one, so these could fill the memory
		o.backlog = append(o.backlog, line...)
	}
}

func (o *outbox) writeLocked() {
	n, err := unix.Write(o.fd, o.backlog)
	if n == len(o.backlog) || err == unix.EPIPE || err == unix.EBADF { // weir has ended, or takes no events
		o.backlog = nil
		return
	}
	o.backlog = o.backlog[max(n, 0):]
	time.AfterFunc(retryInterval, func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.writeLocked()
	})
}

func (o *outbox) empty() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.backlog) == 0
}

func (o *outbox) flush() {
	for end := time.Now().Add(flushTimeout); !o.empty() && time.Now().Before(end); {
		time.Sleep(retryInterval)
	}
}
