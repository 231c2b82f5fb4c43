//go:build unix && !linux

package socket

import "net"

// Task is always nil: only Linux has loops.
type Task struct{}

// stream is always nil too.
type stream struct{ net.Conn }

func (*stream) read(func(uintptr) bool) error  { return net.ErrClosed }
func (*stream) write(func(uintptr) bool) error { return net.ErrClosed }
func (*stream) noteRead(bool)                  {}
func (*stream) silent() bool                   { return false }

// ReserveProcessors does nothing.
func ReserveProcessors(bool) {}

// Go calls f in a new goroutine.
func (*Conn) Go(f func()) { go f() }

// Task returns nil.
func (*Conn) Task() *Task { return nil }

// WillBlock does nothing.
func (*Task) WillBlock() {}

// UseIn does nothing.
func (*Conn) UseIn(*Task) {}

// Place is the same for all.
type Place struct{}

// Place returns the only one.
func (*Task) Place() Place { return Place{} }

// Place returns the only one.
func (*Conn) Place() Place { return Place{} }

// AwaitBuffer is ReadBuffer(true).
func (s *Conn) AwaitBuffer() (*Buffer, int, error) { return s.ReadBuffer(true) }

// Detach returns the connection for others to use. s must not be used afterwards.
func (s *Conn) Detach() net.Conn { return s.Conn }
