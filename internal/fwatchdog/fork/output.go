package fork

import (
	"errors"
	"io"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// output is the end of a pipe from which the output of a process is read. After end, Read
// returns the bytes that the pipe contained at that time and then EOF, so that a
// descendant that still has the pipe open cannot delay the response.
type output struct {
	*os.File
	raw       syscall.RawConn
	ending    atomic.Bool // end was called
	ended     bool        // Read has noticed that
	remaining int         // bytes to read after end
}

func newOutput() (o *output, childEnd *os.File, err error) {
	readEnd, childEnd, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	raw, err := readEnd.SyscallConn()
	if err != nil {
		_, _ = readEnd.Close(), childEnd.Close()
		return nil, nil, err
	}
	return &output{File: readEnd, raw: raw}, childEnd, nil
}

// end can be called during a Read.
func (o *output) end() {
	o.ending.Store(true)
	_ = o.SetReadDeadline(expiredDeadline)
}

// setReadTimeout makes Read return os.ErrDeadlineExceeded after d. It can be called during a Read.
func (o *output) setReadTimeout(d time.Duration) {
	_ = o.SetReadDeadline(time.Now().Add(d))
	if o.ending.Load() {
		o.end()
	}
}

// hasWriters reports whether a process has the other end of the pipe open.
func (o *output) hasWriters() bool {
	poll := [1]unix.PollFd{{Events: unix.POLLIN}}
	_ = o.raw.Control(func(fd uintptr) {
		poll[0].Fd = int32(fd)
		_, _ = unix.Poll(poll[:], 0)
	})
	return poll[0].Revents&unix.POLLHUP == 0
}

// discard drops all further output until Close, so that writers neither block nor get SIGPIPE.
func (o *output) discard() {
	_ = o.SetReadDeadline(time.Time{})
	_, _ = io.Copy(io.Discard, o.File)
}

// Read must not be called concurrently.
func (o *output) Read(p []byte) (int, error) {
	if !o.ended {
		n, err := o.File.Read(p)
		if !o.ending.Load() || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		o.ended = true
		o.remaining = o.available()
	}
	if o.remaining <= 0 {
		return 0, io.EOF
	}
	n := o.readAvailable(p[:min(len(p), o.remaining)])
	o.remaining -= n
	if n <= 0 {
		return 0, io.EOF
	}
	return n, nil
}

// available returns the number of bytes in the pipe.
func (o *output) available() (n int) {
	_ = o.raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), fionread) })
	return n
}

// readAvailable reads without waiting. After its deadline an *os.File cannot do that.
func (o *output) readAvailable(p []byte) (n int) {
	_ = o.raw.Control(func(fd uintptr) {
		for {
			var err error
			n, err = unix.Read(int(fd), p)
			if !errors.Is(err, unix.EINTR) {
				return
			}
		}
	})
	return n
}
