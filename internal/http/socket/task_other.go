//go:build unix && !linux

package socket

import "net"

// Task is always nil: only Linux has loops.
type Task struct{}

// eventLoopConn is always nil too.
type eventLoopConn struct{ net.Conn }

func (*eventLoopConn) read(attempt func(fd uintptr) bool) error  { return net.ErrClosed }
func (*eventLoopConn) write(attempt func(fd uintptr) bool) error { return net.ErrClosed }
func (*eventLoopConn) recordRead(short bool)                     {}
func (*eventLoopConn) hasNothingToRead() bool                    { return false }

// ReserveProcessors does nothing.
func ReserveProcessors(setByUser bool) {}

// StartTask calls f in a new goroutine.
func (*Conn) StartTask(f func()) { go f() }

// Task returns nil.
func (*Conn) Task() *Task { return nil }

// MarkBlocking does nothing.
func (*Task) MarkBlocking() {}

// BindToTask does nothing.
func (*Conn) BindToTask(*Task) {}

// LoopAffinity is the same for all.
type LoopAffinity struct{}

// Affinity returns the only one.
func (*Task) Affinity() LoopAffinity { return LoopAffinity{} }

// Affinity returns the only one.
func (*Conn) Affinity() LoopAffinity { return LoopAffinity{} }

// AwaitDataInPooledBuffer is ReadIntoPooledBuffer(true).
func (s *Conn) AwaitDataInPooledBuffer() (_ *Buffer, length int, _ error) {
	return s.ReadIntoPooledBuffer(true)
}

// Detach returns the connection for others to use. s must not be used afterwards.
func (s *Conn) Detach() net.Conn { return s.Conn }
