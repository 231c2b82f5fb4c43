package socket

import (
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// ioDirection is the reading or the writing side of a stream, whose mutex guards it.
type ioDirection struct {
	stream *eventLoopConn
	parked *Task
	events uint32 // of epoll, for this side

	ready      bool // there was an event after the last attempt
	drained    bool // the last attempt has left nothing
	unchanged  bool // at the start of the current attempt, it was drained and not ready
	waitsFirst bool // while drained, an attempt is made only after an event
	waiting    bool

	// The timer is set only when an operation has to wait. Then armed is true, and expired is up to date.
	armed, expired bool
	timed          bool // the timer expires at the deadline or earlier
	postponed      bool // see postponeTimer
	deadline       time.Time
	timer          *time.Timer
}

// The events of the two sides. After any other event than EPOLLIN and EPOLLOUT, a short read may leave something.
const (
	readEvents  = unix.EPOLLIN | unix.EPOLLRDHUP | unix.EPOLLPRI
	writeEvents = unix.EPOLLOUT
)

// retryUntilDone calls attempt until it returns true, and waits for an event in between. t is the task that calls do, or nil
// if that is unknown. attempt must not block.
func (d *ioDirection) retryUntilDone(attempt func(fd uintptr) bool, t *Task) (err error) {
	s := d.stream
	s.mu.Lock()
	if t != nil {
		t.turn++
		if t.turn > maxOpsBeforeYield+t.bonus {
			d.ready = true
			d.suspendTask(t)
		}
	}
	if d.waitsFirst && d.drained && !s.irregular {
		err = d.wait(t)
	} else {
		err = d.err()
	}
	for err == nil {
		d.unchanged = d.drained && !d.ready
		d.ready, d.drained = false, false
		if attempt(s.fd) {
			break
		}
		err = d.wait(t)
	}
	s.mu.Unlock()
	return err
}

// err returns why no operation is possible, or nil.
func (d *ioDirection) err() error {
	switch {
	case d.stream.closed:
		return net.ErrClosed
	case d.expired, !d.armed && deadlinePassed(d.deadline):
		return os.ErrDeadlineExceeded
	}
	return nil
}

// wait returns when d is ready, or with an error.
func (d *ioDirection) wait(t *Task) error {
	s := d.stream
	for !d.isWaitOver() {
		if s.watched&d.events == 0 {
			if err := s.loop.changeWatchedEvents(s, s.watched, s.watched|d.events); err != nil {
				return err
			}
			s.watched |= d.events
		}
		if !d.armed {
			if !d.postponeTimer() {
				d.armTimer()
			}
			continue
		}
		d.waiting = true
		if t != nil {
			d.suspendTask(t)
		} else {
			s.task.MarkBlocking()
			s.changed.Wait()
		}
		d.waiting = false
	}
	if d.postponed {
		d.cancelPostponedTimer()
	}
	return d.err()
}

// isWaitOver reports whether a wait is over.
func (d *ioDirection) isWaitOver() bool { return d.ready || d.expired || d.stream.closed }

func (d *ioDirection) suspendTask(t *Task) {
	d.stream.mu.Unlock()
	t.yield(d)
	d.stream.mu.Lock()
}

// park makes t, which has paused, continue when its wait is over. It takes the mutex. d may be nil.
func (d *ioDirection) park(t *Task) {
	if d == nil {
		return
	}
	d.stream.mu.Lock()
	d.parked = t
	if d.isWaitOver() {
		d.wake(nil)
	}
	d.stream.mu.Unlock()
}

// wake lets whoever waits continue. current is the loop that calls it, or nil.
func (d *ioDirection) wake(current *eventLoop) {
	t := d.parked
	d.parked = nil
	switch {
	case t == nil:
		d.stream.changed.Broadcast()
	case t.loop == current && d.waitsFirst:
		current.arrivals = append(current.arrivals, t)
	case t.loop == current:
		current.round = append(current.round, t)
	default:
		t.loop.wake(t)
	}
}

// setDeadline takes the mutex.
func (d *ioDirection) setDeadline(deadline time.Time) error {
	d.stream.mu.Lock()
	defer d.stream.mu.Unlock()
	if d.stream.closed {
		return net.ErrClosed
	}
	d.timed = d.timed && !deadline.Before(d.deadline)
	d.deadline, d.armed, d.expired = deadline, false, false
	if d.waiting {
		d.armTimer()
	}
	return nil
}

func (d *ioDirection) armTimer() {
	d.armed = true
	if d.deadline.IsZero() {
		d.stopTimer()
		return
	}
	switch left := time.Until(d.deadline); {
	case left <= 0:
		d.expired = true
		d.wake(nil)
	case d.timer == nil:
		d.timer, d.timed = time.AfterFunc(left, d.checkDeadline), true
	default:
		d.timed = true
		d.timer.Reset(left)
	}
}

// checkDeadline takes the mutex. The deadline may have changed since the timer was set.
func (d *ioDirection) checkDeadline() {
	d.stream.mu.Lock()
	defer d.stream.mu.Unlock()
	d.timed = false
	if d.armed && !d.stream.closed {
		d.armTimer()
	}
}

func (d *ioDirection) stopTimer() {
	d.timed = false
	if d.timer != nil {
		d.timer.Stop()
	}
}

func deadlinePassed(deadline time.Time) bool { return !deadline.IsZero() && time.Until(deadline) <= 0 }
