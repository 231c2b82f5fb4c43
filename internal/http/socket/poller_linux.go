package socket

import (
	"errors"
	"os"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/wait"
)

const (
	maxEpollEvents = 128
	// A poller is busy once busyTaskThreshold tasks have run within busyWindow, and until they take twice as long.
	busyTaskThreshold, busyWindow = 32, 10 * time.Millisecond
	// Before a busy poller sleeps, it lets other threads run, at most maxYields times. Each takes about a microsecond
	// if there is none, so the average for each request on an open connection is limited to yieldsPerRequest.
	// With small requests, that gains 4 to 7 % of the requests/s.
	maxYields, yieldsPerRequest = 64, 2
	// A thread that computes for long keeps the processor after a yield, while an event would have interrupted
	// it. Then there are no yields for a while.
	slowYieldThreshold, slowYieldBackoff = 2 * time.Millisecond, 50 * time.Millisecond
)

// poller is an epoll instance. Normally it waits like any goroutine, through Go's poller. Under load that would
// wake another thread for each event. A busy poller therefore leaves Go's, and waits in the kernel without
// giving up its processor.
type poller struct {
	epoll, wakeup int  // wakeup is an eventfd
	mayBeBusy     bool // other goroutines have processors of their own

	work         int       // tasks that have run since counted
	counted      time.Time // when work has last reached busyTaskThreshold
	noYieldUntil time.Time
	yields       int // how many are still allowed

	file       *os.File // a copy of epoll in Go's poller; nil while busy
	raw        syscall.RawConn
	onReadable func(uintptr) bool

	events [maxEpollEvents]unix.EpollEvent
	n      int
}

func (p *poller) open() (err error) {
	p.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return err
	}
	p.wakeup, err = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return errors.Join(err, unix.Close(p.epoll))
	}
	p.onReadable = func(uintptr) bool { return p.epollWait(0) }
	if err = errors.Join(unix.SetNonblock(p.epoll, true), p.epollCtl(unix.EPOLL_CTL_ADD, p.wakeup, unix.EPOLLIN)); err == nil {
		err = p.useRuntimePoller()
	}
	if err != nil {
		return errors.Join(err, unix.Close(p.epoll), unix.Close(p.wakeup))
	}
	return nil
}

// epollCtl calls epoll_ctl. Events are reported once, when they occur. Any goroutine may call it.
func (p *poller) epollCtl(operation, fd int, events uint32) error {
	event := unix.EpollEvent{Events: events | unix.EPOLLET, Fd: int32(fd)}
	return os.NewSyscallError("epoll_ctl", unix.EpollCtl(p.epoll, operation, fd, &event))
}

// interrupt ends the current or the next poll. Any goroutine may call it. Nobody needs to read the counter.
func (p *poller) interrupt() {
	one := uint64(1)
	_, _, _ = syscall.RawSyscall(unix.SYS_WRITE, uintptr(p.wakeup), uintptr(unsafe.Pointer(&one)), unsafe.Sizeof(one))
}

// recordLoad is called with the number of tasks that will run, and how many of them have got a new request.
func (p *poller) recordLoad(tasks, requests int) {
	p.yields = min(p.yields+yieldsPerRequest*requests, maxYields)
	p.work += tasks
	if p.work < busyTaskThreshold || !p.mayBeBusy {
		return
	}
	before := p.counted
	p.work, p.counted = 0, wait.MonotonicNow()
	if p.file != nil && p.counted.Sub(before) < busyWindow {
		_ = p.file.Close()
		p.file = nil
		runtime.Gosched() // starts a thread for Go's poller, in which this one may have waited
	}
}

// poll returns events, which are valid until the next call.
func (p *poller) poll(mayWait bool) []unix.EpollEvent {
	switch {
	case !mayWait:
		p.epollWait(0)
	case p.file != nil:
		_ = p.raw.Read(p.onReadable) // fails only if the file is closed or has a deadline
	default:
		p.busyWait()
	}
	return p.events[:p.n]
}

// busyWait waits for a short time.
func (p *poller) busyWait() {
	switch {
	case p.yields > 0 && (p.epollWait(0) || p.yield()):
	case time.Since(p.counted) < 2*busyWindow || p.useRuntimePoller() != nil:
		p.epollWait(busyWindow)
	default:
		p.epollWait(0)
	}
}

// yield lets other threads run, and reports whether there are events afterwards. Under load, these are likely
// to follow at once, from programs that need this processor. That is cheaper than being woken up.
func (p *poller) yield() (hasEvents bool) {
	start := wait.MonotonicNow()
	if start.Before(p.noYieldUntil) {
		return false
	}
	for p.yields > 0 && p.n == 0 {
		p.yields--
		_, _, _ = syscall.RawSyscall(unix.SYS_SCHED_YIELD, 0, 0, 0)
		p.epollWait(0)
	}
	if time.Since(start) > slowYieldThreshold {
		p.noYieldUntil = start.Add(slowYieldBackoff)
	}
	return p.n > 0
}

// useRuntimePoller makes the poller wait through Go's poller.
func (p *poller) useRuntimePoller() error {
	fd, err := unix.FcntlInt(uintptr(p.epoll), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return err
	}
	file := os.NewFile(uintptr(fd), "epoll")
	if err := file.SetDeadline(time.Time{}); err != nil { // Go's poller has not accepted it
		return errors.Join(err, file.Close())
	}
	p.file = file
	p.raw, _ = file.SyscallConn() // fails only for nil
	return nil
}

// epollWait reports whether there are events. It does not tell Go's scheduler that it waits. When that needs the
// processor, its signal ends the call.
func (p *poller) epollWait(timeout time.Duration) (hasEvents bool) {
	n, _, _ := syscall.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(p.epoll), uintptr(unsafe.Pointer(&p.events)), maxEpollEvents,
		uintptr(timeout.Milliseconds()), 0, 0)
	p.n = max(0, int(n))
	return p.n > 0
}
