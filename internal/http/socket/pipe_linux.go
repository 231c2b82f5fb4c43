package socket

import (
	"io"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	pipeSize = 256 << 10
	// maxPipes limits the descriptors and the kernel's memory. A slow client keeps its pipe.
	maxPipes = 16
	// pipeIdleTime is how long unused pipes stay open.
	pipeIdleTime = time.Second
)

// Pipe holds data of one socket for another one, so that the kernel need not copy it.
type Pipe struct {
	// Prefix is data in memory that precedes the content.
	Prefix []byte

	ends   [2]int
	length int
	task   *Task // that has filled it, or nil

	// The arguments and results of onFill and onDrain, which are fields so that a call does not allocate.
	limit           int
	wait            bool
	errno           syscall.Errno
	onFill, onDrain func(fd uintptr) bool
}

var pipes struct {
	sync.Mutex
	idle    []*Pipe
	open    int
	closing bool // closeIdlePipes will be called
}

// FillPipe returns a Pipe with up to limit bytes that s has received. It does not wait, and returns nil
// if there is no data or no pipe, or after an error, which is then lost. Call Free.
func (s *Conn) FillPipe(limit int64) *Pipe {
	p := takePipe()
	if p == nil {
		return nil
	}
	p.limit, p.task = int(min(limit, pipeSize)), s.Task()
	if _ = s.Raw.Read(p.onFill); p.length == 0 {
		p.Free()
		return nil
	}
	return p
}

func takePipe() *Pipe {
	pipes.Lock()
	defer pipes.Unlock()
	if last := len(pipes.idle) - 1; last >= 0 {
		p := pipes.idle[last]
		pipes.idle = pipes.idle[:last]
		return p
	}
	if pipes.open == maxPipes {
		return nil
	}
	p := new(Pipe)
	if unix.Pipe2(p.ends[:], unix.O_CLOEXEC|unix.O_NONBLOCK) != nil {
		return nil
	}
	_, _ = unix.FcntlInt(uintptr(p.ends[0]), unix.F_SETPIPE_SZ, pipeSize) // a smaller one works too
	p.onFill, p.onDrain = p.tryFill, p.tryDrain
	pipes.open++
	return p
}

// Free lets others use the Pipe.
func (p *Pipe) Free() {
	pipes.Lock()
	defer pipes.Unlock()
	p.Prefix, p.task = nil, nil
	if p.length > 0 {
		p.close()
		return
	}
	pipes.idle = append(pipes.idle, p)
	if !pipes.closing {
		pipes.closing = true
		time.AfterFunc(pipeIdleTime, closeIdlePipes)
	}
}

func closeIdlePipes() {
	pipes.Lock()
	defer pipes.Unlock()
	for _, p := range pipes.idle {
		p.close()
	}
	pipes.idle, pipes.closing = nil, false
}

// close is called while pipes is locked.
func (p *Pipe) close() {
	_, _ = unix.Close(p.ends[0]), unix.Close(p.ends[1])
	pipes.open--
}

// Len returns the length of the content, without Prefix.
func (p *Pipe) Len() int { return p.length }

// Read implements io.Reader, for those who cannot call Drain.
func (p *Pipe) Read(b []byte) (n int, err error) {
	switch {
	case len(p.Prefix) > 0:
		n = copy(b, p.Prefix)
		p.Prefix = p.Prefix[n:]
	case p.length == 0:
		err = io.EOF
	case len(b) > 0:
		n, err = unix.Read(p.ends[0], b)
		n = max(0, n)
		p.length -= n
	}
	return n, err
}

// Drain writes the content to s, without Prefix. It waits until the write deadline or, if wait is false,
// returns ErrWouldBlock. Only the goroutine that has filled the Pipe may call it.
func (p *Pipe) Drain(s *Conn, wait bool) (err error) {
	p.wait = wait
	if p.task != nil && p.task == s.Task() {
		err = s.stream.out.retryUntilDone(p.onDrain, p.task)
	} else {
		err = s.Raw.Write(p.onDrain)
	}
	switch {
	case err != nil || p.length == 0:
		return err
	case p.errno == unix.EAGAIN:
		return ErrWouldBlock
	}
	return os.NewSyscallError("splice", p.errno)
}

func (p *Pipe) tryFill(fd uintptr) (done bool) {
	p.length, _ = splice(fd, uintptr(p.ends[1]), p.limit)
	return true
}

func (p *Pipe) tryDrain(fd uintptr) (done bool) {
	for p.length > 0 {
		var n int
		n, p.errno = splice(uintptr(p.ends[0]), fd, p.length)
		if n == 0 {
			return p.errno != unix.EAGAIN || !p.wait
		}
		p.length -= n
	}
	return true
}

func splice(from, to uintptr, limit int) (moved int, _ syscall.Errno) {
	for {
		n, _, errno := syscall.RawSyscall6(unix.SYS_SPLICE, from, 0, to, 0, uintptr(limit), unix.SPLICE_F_NONBLOCK)
		if errno == 0 {
			return int(n), 0
		} else if errno != unix.EINTR {
			return 0, errno
		}
	}
}
