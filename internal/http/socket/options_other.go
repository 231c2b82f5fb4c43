//go:build unix && !linux

package socket

import "net"

// ListenHTTP is net.Listen for TCP.
func ListenHTTP(address string) (net.Listener, error) { return net.Listen("tcp", address) }

// RunAcceptLoop calls accept with nil.
func RunAcceptLoop(_ net.Listener, accept func(*Task) error) error { return accept(nil) }

// quickAck does nothing: only Linux has TCP_QUICKACK.
func quickAck(fd uintptr) {}

// LimitBuffers does nothing: only Linux counts buffers as the memory of a container.
func LimitBuffers(net.Conn) {}

// KeepBuffersSmall does nothing, like LimitBuffers.
func KeepBuffersSmall(net.Conn) {}

func limitUnsentBytes(fd uintptr) {}
