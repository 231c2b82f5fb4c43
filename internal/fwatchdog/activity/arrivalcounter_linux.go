package activity

import (
	"bytes"
	"fmt"
	"os"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
)

// arrivalCounter counts Unix connections and datagrams for a handler that runs. The kernel keeps no record of them, and epoll
// drops its event if the handler takes them first. So the counter asks for EPOLLRDBAND, which each arrival announces, and
// which is never true. The thread in epoll_wait is woken and goes back to sleep, and the kernel counts that.
type arrivalCounter struct {
	epoll, cut int // cut is an eventfd that ends the wait
	thread     int
	sleeps     uint64 // of the thread, if nothing wakes it
	tripped    chan bool
}

// startArrivalCounter returns nil if the system does not allow one.
func startArrivalCounter(owners *proctable.Sockets, listeners []socket) *arrivalCounter {
	epoll, err := openEpoll(owners, listeners, unix.EPOLLRDBAND)
	if err != nil {
		return nil
	}
	drainEvents(epoll) // of sockets that have failed or were shut down
	w := &arrivalCounter{epoll: epoll, tripped: make(chan bool, 1)}
	w.cut, err = unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err == nil {
		err = unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, w.cut, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: stopEventID})
	}
	if err != nil {
		w.close()
		return nil
	}
	thread := make(chan int, 1)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		thread <- unix.Gettid()
		w.tripped <- w.epollWait()
	}()
	w.thread = <-thread
	w.sleeps = w.awaitEpollWait()
	return w
}

const stopEventID = 1

// epollWait blocks the standard signals, because they would wake the thread too.
func (w *arrivalCounter) epollWait() (tripped bool) {
	var event unix.EpollEvent
	blocked := uint64(1<<31 - 1)
	for {
		_, _, err := unix.Syscall6(unix.SYS_EPOLL_PWAIT, uintptr(w.epoll), uintptr(unsafe.Pointer(&event)), 1, ^uintptr(0),
			uintptr(unsafe.Pointer(&blocked)), unsafe.Sizeof(blocked))
		if err != unix.EINTR {
			return err == 0 && event.Fd != stopEventID
		}
	}
}

// awaitEpollWait returns the thread's sleeps once it is in epoll_wait. On its way there, Go may put it to sleep too. Where
// the kernel does not show the system call, any sleep must do.
func (w *arrivalCounter) awaitEpollWait() (threadSleeps uint64) {
	const interval, limit = 20 * time.Microsecond, 5 * time.Second
	for began := time.Now(); ; time.Sleep(interval) {
		call, err := os.ReadFile(proctable.ProcPath(w.thread, "syscall"))
		inWait := err != nil || bytes.HasPrefix(call, fmt.Append(nil, unix.SYS_EPOLL_PWAIT, " "))
		thread, _ := proctable.ReadThread(w.thread)
		if inWait && !thread.Runnable || len(w.tripped) > 0 || time.Since(began) > limit {
			return thread.Sleeps
		}
	}
}

// stopAndCount returns the number of arrivals, or less if some came at the same moment. w may be nil.
func (w *arrivalCounter) stopAndCount() (arrivals int) {
	if w == nil {
		return 0
	}
	defer w.close()
	thread, _ := proctable.ReadThread(w.thread)
	arrivals = int(max(thread.Sleeps, w.sleeps) - w.sleeps)
	_, _ = unix.Write(w.cut, []byte{7: 1})
	if <-w.tripped || thread.Runnable {
		arrivals++
	}
	return arrivals
}

func (w *arrivalCounter) close() {
	_ = unix.Close(w.epoll)
	_ = unix.Close(w.cut)
}
