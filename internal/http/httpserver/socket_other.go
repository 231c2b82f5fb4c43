//go:build unix && !linux

package httpserver

import "github.com/weir-run/weir/internal/http/socket"

func unsentBytes(fd uintptr) int { return -1 }

// awaitReadableBytes does not wait on this operating system.
func awaitReadableBytes(s *socket.Conn, n int) (arrived int, err error) { return 0, nil }

func growReceiveBuffer(s *socket.Conn, n int) {}
