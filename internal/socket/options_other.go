//go:build unix && !linux

package socket

import "net"

// ListenHTTP is net.Listen for TCP.
func ListenHTTP(address string) (net.Listener, error) { return net.Listen("tcp", address) }

// Detach returns the connection for others to use. s must not be used afterwards.
func (s *Conn) Detach() net.Conn { return s.Conn }

// acknowledge does nothing: only Linux has TCP_QUICKACK.
func acknowledge(uintptr) {}
