package activity

import (
	"runtime"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
)

// tripwire notices Unix connections and datagrams for a handler that runs. The kernel keeps no record of them, and
// epoll drops its event if the handler takes them first. But the thread in epoll_wait has then been woken and has gone
// back to sleep, and the kernel counts that.
type tripwire struct {
	epoll, cut int // cut is an eventfd that ends the wait
	thread     atomic.Int64
	sleeps     atomic.Int64 // of the thread, if nothing wakes it
	tripped    chan bool
}

// layTripwire returns nil if the system does not allow one.
func layTripwire(owners *proctable.Sockets, listeners []socket) *tripwire {
	epoll, err := openEpoll(owners, listeners)
	if err != nil {
		return nil
	}
	takeEvents(epoll) // of connections that the handler has left in its queue
	w := &tripwire{epoll: epoll, tripped: make(chan bool)}
	w.cut, err = unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err == nil {
		err = unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, w.cut, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: cutEvent})
	}
	if err != nil {
		w.close()
		return nil
	}
	go func() { w.tripped <- w.wait() }()
	return w
}

const cutEvent = 1

func (w *tripwire) wait() (tripped bool) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var event [1]unix.EpollEvent
	var usage unix.Rusage
	for {
		_ = unix.Getrusage(unix.RUSAGE_THREAD, &usage)
		w.sleeps.Store(int64(usage.Nvcsw) + 1)
		w.thread.Store(int64(unix.Gettid()))
		if n, err := unix.EpollWait(w.epoll, event[:], -1); err != unix.EINTR {
			return n > 0 && event[0].Fd != cutEvent
		}
	}
}

// remove reports whether there has been a connection. w may be nil.
func (w *tripwire) remove() (tripped bool) {
	if w == nil {
		return false
	}
	defer w.close()
	thread, _ := proctable.ReadThread(int(w.thread.Load()))
	woken := int64(thread.Sleeps) > w.sleeps.Load()
	_, _ = unix.Write(w.cut, []byte{7: 1})
	return <-w.tripped || woken
}

func (w *tripwire) close() {
	_ = unix.Close(w.epoll)
	_ = unix.Close(w.cut)
}
