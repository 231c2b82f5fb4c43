package socket

import (
	"iter"
	"time"
)

// Task is the goroutine of a connection of ListenHTTP. It is a coroutine that a loop resumes, so that it
// waits for sockets without Go's scheduler. While it runs, the other tasks of its loop do not.
//
// A task may do all that a goroutine may, except keep its thread locked. Before it waits for anything but
// a socket, it should call MarkBlocking. Otherwise its loop stands still meanwhile, each time for up to twice taskStallThreshold.
type Task struct {
	loop   *eventLoop
	main   func()
	resume func() (awaited *ioDirection, alive bool) // nil before the start
	yield  func(awaited *ioDirection) bool
	turn   int // operations since it was resumed
	bonus  int // operations that its turn may have beyond maxOpsBeforeYield
	// polled is when the loop has collected all events before it resumed the task for a new request, or zero.
	polled time.Time
}

// maxOpsBeforeYield is the number of operations after which a task that never has to wait lets the others run.
const maxOpsBeforeYield = 8

// StartTask calls f in a new goroutine, which is the Task of s if s comes from ListenHTTP. Call it at most once,
// before s is used.
func (s *Conn) StartTask(f func()) {
	if s.stream == nil {
		go f()
		return
	}
	t := &Task{loop: s.stream.loop, main: f}
	s.stream.task = t
	t.loop.wake(t)
}

// Task returns the task of StartTask or BindToTask, or nil.
func (s *Conn) Task() *Task {
	if s.stream == nil {
		return nil
	}
	return s.stream.task
}

// MarkBlocking lets the loop continue without t, until t next waits for a socket. Any goroutine may call it,
// and t may be nil.
func (t *Task) MarkBlocking() {
	if t != nil && t.loop.running.CompareAndSwap(t, nil) {
		go t.loop.run()
	}
}

// runUntilBlocked runs t until it waits or ends. Afterwards, t must be parked at the result unless that is nil. The task
// cannot do that itself, because it could then be resumed before it has paused.
func (t *Task) runUntilBlocked() (waitsOn *ioDirection) {
	if t.resume == nil { // not in StartTask, whose caller may have locked its thread
		t.resume, _ = iter.Pull(func(yield func(*ioDirection) bool) {
			t.yield = yield
			growStack(0)
			t.main()
		})
	}
	t.turn = 0
	awaited, _ := t.resume()
	t.polled = time.Time{}
	return awaited
}

// growStack gives a new goroutine the stack that a request needs. That is cheap while the stack is nearly empty.
// A request that needs more makes its connection a tenth slower to open, and 4 KiB larger. So the functions on its path
// leave rare cases to others, which keeps their frames small.
//
//go:noinline
func growStack(i int) byte {
	var frame [3 << 9]byte // exceeds the first 2 KiB, and fits into 4
	return frame[i]
}

// BindToTask lets the task t use s, which does not come from ListenHTTP. Until BindToTask(nil), only t may read from s.
// No other goroutine may use s during the call. If s changes its LoopAffinity, it may lose its deadlines.
func (s *Conn) BindToTask(t *Task) {
	if s.stream == nil && (t == nil || !s.moveToEventLoop(t.loop)) {
		t.MarkBlocking()
		return
	}
	s.stream.task, s.stream.reader = t, t
	if t != nil && s.stream.loop != t.loop {
		s.stream.moveTo(t.loop)
	}
}

// LoopAffinity is equal for a Task and a Conn if BindToTask needs no system call.
type LoopAffinity struct{ loop *eventLoop }

// Affinity returns where t runs. t may be nil.
func (t *Task) Affinity() LoopAffinity {
	if t == nil {
		return LoopAffinity{}
	}
	return LoopAffinity{t.loop}
}

// Affinity returns where s waits.
func (s *Conn) Affinity() LoopAffinity {
	if s.stream == nil {
		return LoopAffinity{}
	}
	return LoopAffinity{s.stream.loop}
}

// AwaitDataInPooledBuffer is ReadIntoPooledBuffer(true) for the goroutine of StartTask, when data is unlikely to have
// arrived yet. No other goroutine may use s.
func (s *Conn) AwaitDataInPooledBuffer() (_ *Buffer, length int, _ error) {
	st := s.stream
	if st == nil {
		return s.ReadIntoPooledBuffer(true)
	}
	st.reader, st.in.waitsFirst = st.task, true
	b, n, err := s.ReadIntoPooledBuffer(true)
	st.reader, st.in.waitsFirst = nil, false
	return b, n, err
}
