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

// outputPipe is the end of a pipe from which the output of a process is read. After end, Read
// returns the bytes that the pipe contained at that time and then EOF, so that a
// descendant that still has the pipe open cannot delay the response.
type outputPipe struct {
	*os.File
	raw       syscall.RawConn
	ending    atomic.Bool // end was called
	ended     bool        // Read has noticed that
	remaining int         // bytes to read after end
}

func newOutputPipe() (o *outputPipe, childEnd *os.File, err error) {
	readEnd, childEnd, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	raw, err := readEnd.SyscallConn()
	if err != nil {
		_, _ = readEnd.Close(), childEnd.Close()
		return nil, nil, err
	}
	return &outputPipe{File: readEnd, raw: raw}, childEnd, nil
}

// endAfterBufferedData can be called during a Read.
func (o *outputPipe) endAfterBufferedData() {
	o.ending.Store(true)
	_ = o.SetReadDeadline(expiredDeadline)
}

// setReadTimeout makes Read return os.ErrDeadlineExceeded after d. It can be called during a Read.
func (o *outputPipe) setReadTimeout(d time.Duration) {
	_ = o.SetReadDeadline(time.Now().Add(d))
	if o.ending.Load() {
		o.endAfterBufferedData()
	}
}

// hasWriters reports whether a process has the other end of the pipe open.
func (o *outputPipe) hasWriters() bool {
	poll := [1]unix.PollFd{{Events: unix.POLLIN}}
	_ = o.raw.Control(func(fd uintptr) {
		poll[0].Fd = int32(fd)
		_, _ = unix.Poll(poll[:], 0)
	})
	return poll[0].Revents&unix.POLLHUP == 0
}

// discard drops all further output until Close, so that writers neither block nor get SIGPIPE.
func (o *outputPipe) discard() {
	_ = o.SetReadDeadline(time.Time{})
	_, _ = io.Copy(io.Discard, o.File)
}

// Read must not be called concurrently.
func (o *outputPipe) Read(p []byte) (int, error) {
	if !o.ended {
		n, err := o.File.Read(p)
		if !o.ending.Load() || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		o.ended = true
		o.remaining = o.bufferedBytes()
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

// bufferedBytes returns the number of bytes in the pipe.
func (o *outputPipe) bufferedBytes() (n int) {
	_ = o.raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), fionread) })
	return n
}

// readAvailable reads without waiting. After its deadline an *os.File cannot do that.
func (o *outputPipe) readAvailable(p []byte) (n int) {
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
