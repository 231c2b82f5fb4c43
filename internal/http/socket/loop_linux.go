package socket

import (
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/wait"
)

const (
	// maxLoops limits the descriptors and threads on a large machine.
	maxLoops = 8
	// maxNewRequestsPerRound limits the new requests of a round, so that those in progress end while their memory is cached.
	maxNewRequestsPerRound = 8
	// pollResultTTL is how long the result of a poll replaces the check of an idle connection.
	pollResultTTL = 200 * time.Microsecond
	// A task that runs for taskStallThreshold has probably blocked. If that happens twice within stallRepeatWindow, others
	// probably block too, so the loop runs each task in a separate goroutine for the next stallRepeatWindow.
	taskStallThreshold, stallRepeatWindow = 25 * time.Millisecond, 500 * time.Millisecond
)

// eventLoop waits for the sockets of its tasks, and runs one task after the other, like a worker of nginx. One
// goroutine at a time drives it. If a task blocks, that goroutine stays with the task, and a new one takes over.
type eventLoop struct {
	recent time.Duration // pollResultTTL, except in tests

	// These fields belong to the goroutine that drives the loop.
	poller
	round        []*Task // run before the next poll
	arrivals     []*Task // have a new request, and wait for a later round
	next         int     // index in round
	lastStall    time.Time
	cautiousTill time.Time // zero if that has passed

	running atomic.Pointer[Task] // whoever clears it drives the loop
	runs    atomic.Uint64        // how often a task was started or resumed
	clients atomic.Int32         // open connections that a listener has given to the loop

	stallTimer    *time.Timer
	stallTimerSet atomic.Bool // stallTimer is set, or its function runs
	runsBefore    atomic.Uint64

	mu      sync.Mutex
	streams []*eventLoopConn // by file descriptor; may have nil
	woken   []*Task
	polling bool // a task that is added to woken must interrupt the poll

	// These fields serve a quiet loop, and are guarded by mu.
	alarm      *wait.Alarm
	alarmed    bool
	sinceSleep int            // tasks that have run without the stall timer
	postponed  []*ioDirection // wait without a timer for their deadline; only while alarmed
}

// loops are those of the process.
var loops struct {
	sync.Mutex
	all      []*eventLoop
	reserved int // processors that ReserveProcessors has given to loops
}

// ReserveProcessors lets a loop under load keep its processor while it waits, which is faster. Other goroutines
// then need processors of their own, so it raises GOMAXPROCS. If the user has set GOMAXPROCS, it limits the loops
// to two thirds of that instead. Only a program's main function may call it, once, before ListenHTTP.
func ReserveProcessors(setByUser bool) {
	loops.Lock()
	defer loops.Unlock()
	processors := runtime.GOMAXPROCS(0)
	if setByUser {
		loops.reserved = min(processors*2/3, maxLoops)
		return
	}
	loops.reserved = loopCount()
	runtime.GOMAXPROCS(processors + (loops.reserved+1)/2)
}

// loopCount is called while loops is locked.
func loopCount() int { return cmp.Or(loops.reserved, min(runtime.GOMAXPROCS(0), maxLoops)) }

// startLoops returns the loops, which never end.
func startLoops() ([]*eventLoop, error) {
	loops.Lock()
	defer loops.Unlock()
	for len(loops.all) < loopCount() {
		l, err := newEventLoop(loops.reserved > 0)
		if err != nil {
			return nil, fmt.Errorf("start an event loop: %w", err)
		}
		loops.all = append(loops.all, l)
	}
	return loops.all, nil
}

func newEventLoop(mayBeBusy bool) (_ *eventLoop, err error) {
	l := &eventLoop{recent: pollResultTTL, poller: poller{mayBeBusy: mayBeBusy}}
	l.stallTimer = time.AfterFunc(time.Hour, l.takeOverIfStalled)
	l.stallTimer.Stop()
	l.alarm, err = wait.NewAlarm(l.startPostponedTimers)
	if err != nil {
		return nil, err
	}
	if err := l.open(); err != nil {
		l.alarm.Close()
		return nil, err
	}
	go l.run()
	return l, nil
}

// run drives the loop until a task blocks.
func (l *eventLoop) run() {
	for driving := true; driving; {
		for l.next == len(l.round) {
			l.collectRunnable()
		}
		t := l.round[l.next]
		l.round[l.next] = nil
		l.next++
		if !l.cautiousTill.IsZero() {
			go func() { t.runUntilBlocked().park(t) }()
			continue
		}
		l.runs.Add(1)
		l.running.Store(t)
		if !l.stallTimerSet.Load() {
			l.startStallDetection()
		}
		awaited := t.runUntilBlocked()
		driving = l.running.CompareAndSwap(t, nil)
		awaited.park(t)
	}
}

// collectRunnable collects the tasks that can run. It may wait, and may find none.
func (l *eventLoop) collectRunnable() {
	l.round, l.next = l.round[:0], 0
	l.mu.Lock()
	l.polling = len(l.woken)+len(l.arrivals) == 0
	mayWait := l.polling
	if mayWait && len(l.postponed) == 0 {
		l.setAlarm(0)
	}
	var asleep time.Time
	if l.sinceSleep > 0 {
		asleep = wait.MonotonicNow()
	}
	l.mu.Unlock()

	events := l.poll(mayWait)

	var streams [maxEpollEvents]*eventLoopConn
	l.mu.Lock()
	if l.sinceSleep > 0 && time.Since(asleep) >= quietSleepThreshold {
		l.sinceSleep = 0
	}
	l.round, l.polling = append(l.round, l.woken...), false
	clear(l.woken)
	l.woken = l.woken[:0]
	for i := range events {
		if fd := int(events[i].Fd); fd < len(l.streams) {
			streams[i] = l.streams[fd]
		}
	}
	l.mu.Unlock()
	for i, s := range streams[:len(events)] {
		if s != nil {
			s.notify(events[i].Events, l)
		}
	}
	n := min(len(l.arrivals), maxNewRequestsPerRound)
	if n > 0 && len(events) < maxEpollEvents {
		now := wait.MonotonicNow()
		for _, t := range l.arrivals[:n] {
			t.polled = now
		}
	}
	l.round = slices.Insert(l.round, 0, l.arrivals[:n]...) // first, while the poll is recent; see eventLoopConn.hasNothingToRead
	l.arrivals = slices.Delete(l.arrivals, 0, n)
	l.recordLoad(len(l.round), n)
	if !l.cautiousTill.IsZero() && deadlinePassed(l.cautiousTill) {
		l.cautiousTill = time.Time{}
	}
}

// wake makes the loop run t. Any goroutine may call it.
func (l *eventLoop) wake(t *Task) {
	l.mu.Lock()
	l.woken = append(l.woken, t)
	polling := l.polling
	l.polling = false
	l.mu.Unlock()
	if polling {
		l.interrupt()
	}
}

// takeOverIfStalled takes over the loop if the same task has run since its last call.
func (l *eventLoop) takeOverIfStalled() {
	l.stallTimerSet.Store(false) // first, so that a task that starts from now on calls startStallDetection
	t, runs := l.running.Load(), l.runs.Load()
	switch progress := l.runsBefore.Swap(runs) != runs; {
	case !progress && t != nil && l.running.CompareAndSwap(t, nil):
		now := wait.MonotonicNow()
		if now.Sub(l.lastStall) < stallRepeatWindow {
			l.cautiousTill = now.Add(stallRepeatWindow)
		}
		l.lastStall = now
		l.run()
	case progress || t != nil: // the loop would wake a thread by setting the timer
		l.armStallTimer()
	}
}

func (l *eventLoop) armStallTimer() {
	if !l.stallTimerSet.Swap(true) {
		l.stallTimer.Reset(taskStallThreshold)
	}
}

// changeWatchedEvents changes the events of s that the loop reports from before to after. Either may be 0.
func (l *eventLoop) changeWatchedEvents(s *eventLoopConn, before, after uint32) error {
	operation := unix.EPOLL_CTL_MOD
	if before == 0 {
		operation = unix.EPOLL_CTL_ADD
		l.mu.Lock()
		l.streams = append(l.streams, make([]*eventLoopConn, max(0, int(s.fd)+1-len(l.streams)))...)
		l.streams[s.fd] = s
		l.mu.Unlock()
	} else if after == 0 {
		operation = unix.EPOLL_CTL_DEL
	}
	return l.epollCtl(operation, int(s.fd), after)
}

// removeStream is called before the descriptor of s is closed, which also removes it from the poller.
func (l *eventLoop) removeStream(s *eventLoopConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.streams[s.fd] = nil
}
