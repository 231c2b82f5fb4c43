package httpserver

import (
	"io"
	"net"
	"os"
	"time"

	"github.com/weir-run/weir/internal/http/socket"
)

// smallWriteSize is the largest amount of data that may be written after the deadline, if the kernel
// accepts it at once. It may be the response that reports the timeout.
const smallWriteSize = 16 << 10

// write writes data until writeLimit, or until the client has received nothing for StallTimeout.
// waiter may be nil.
func (c *conn) write(data [][]byte, next socket.WriteHint, waiter WriteWaitListener) error {
	c.writes.Add(1)
	if (len(data) > 1 || len(data[0]) > smallWriteSize) && c.writeDeadlinePassed() {
		return os.ErrDeadlineExceeded
	}
	n, err := c.socket.TryWriteAll(data, next)
	if err != nil && !isTimeout(err) {
		return err
	}
	var rest net.Buffers // not data itself, which would then be allocated for each write
	for _, p := range data {
		if n < len(p) {
			rest = append(rest, p[n:])
		}
		n = max(0, n-len(p))
	}
	if rest == nil {
		return nil
	}
	if waiter != nil {
		waiter.OnWriteBlocked()
	}
	return c.writeBlocking(rest)
}

func (c *conn) writeDeadlinePassed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.writeLimit.IsZero() && time.Until(c.writeLimit) <= 0
}

func (c *conn) writeBlocking(data net.Buffers) error {
	defer c.endWriteWait()
	for progress := (writeProgress{at: time.Now()}); c.armWriteDeadline(progress.at); {
		n, err := data.WriteTo(c.socket.Conn)
		if !isTimeout(err) {
			return err
		}
		progress.update(c, n)
	}
	return os.ErrDeadlineExceeded
}

// writePipe is write for the content of a pipe.
func (c *conn) writePipe(p *socket.Pipe, waiter WriteWaitListener) error {
	c.writes.Add(1)
	if c.writeDeadlinePassed() {
		return os.ErrDeadlineExceeded
	}
	if err := p.Drain(c.socket, false); err != socket.ErrWouldBlock && !isTimeout(err) {
		return err
	}
	if waiter != nil {
		waiter.OnWriteBlocked()
	}
	defer c.endWriteWait()
	for progress := (writeProgress{at: time.Now()}); c.armWriteDeadline(progress.at); {
		before := p.Len()
		if err := p.Drain(c.socket, true); !isTimeout(err) {
			return err
		}
		progress.update(c, int64(before-p.Len()))
	}
	return os.ErrDeadlineExceeded
}

// writeFile writes n bytes of a file, which the kernel copies, and returns how many it has
// written. It has the limits of write.
func (c *conn) writeFile(file *os.File, n int64) (total int64, err error) {
	defer c.endWriteWait()
	for progress := (writeProgress{at: time.Now()}); c.armWriteDeadline(progress.at); {
		rest := &io.LimitedReader{R: file, N: n - total}
		part, err := io.Copy(c.socket.Conn, rest)
		total += part
		if !isTimeout(err) {
			return total, err
		}
		// Without sendfile, more may have been read than written.
		if unwritten := n - total - rest.N; unwritten > 0 {
			if _, err := file.Seek(-unwritten, io.SeekCurrent); err != nil {
				return total, err
			}
		}
		progress.update(c, part)
	}
	return total, os.ErrDeadlineExceeded
}

// armWriteDeadline sets the deadline for a client that has received nothing since start, and
// reports whether it is in the future.
func (c *conn) armWriteDeadline(start time.Time) (mayWait bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeWaits = true
	if c.readerMayPause {
		start = time.Now()
	}
	deadline, ok := c.waitDeadline(start, c.writeLimit)
	_ = c.socket.SetWriteDeadline(deadline)
	return ok
}

func (c *conn) endWriteWait() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeWaits = false
}
