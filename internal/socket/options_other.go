//go:build unix && !linux

package socket

import "net"

// ListenHTTP is net.Listen for TCP.
func ListenHTTP(address string) (net.Listener, error) { return net.Listen("tcp", address) }

// Detach returns the connection for others to use. s must not be used afterwards.
func (s *Conn) Detach() net.Conn { return s.Conn }

// acknowledge does nothing: only Linux has TCP_QUICKACK.
func acknowledge(uintptr) {}

// ReadEach waits for data and gives it to use, which then owns the Buffer, until use returns false or there
// is an error.
func (s *Conn) ReadEach(use func(b *Buffer, n int) bool) error { return s.readEach(use) }

// WriteInRead writes nothing, because ReadEach calls its function outside of the read.
func (*Conn) WriteInRead([]byte) int { return 0 }
