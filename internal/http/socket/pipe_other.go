//go:build unix && !linux

package socket

import "io"

// Pipe exists only on Linux.
type Pipe struct {
	io.Reader
	Prefix []byte
}

// FillPipe returns nil.
func (*Conn) FillPipe(limit int64) *Pipe { return nil }

// Free does nothing.
func (*Pipe) Free() {}

// Len returns 0.
func (*Pipe) Len() int { return 0 }

// Drain does nothing.
func (*Pipe) Drain(s *Conn, wait bool) error { return nil }
