//go:build unix && !linux

package socket

import "net"

// ListenHTTP is net.Listen for TCP.
func ListenHTTP(address string) (net.Listener, error) { return net.Listen("tcp", address) }

// acknowledge does nothing: only Linux has TCP_QUICKACK.
func acknowledge(uintptr) {}
