//go:build unix && !linux

package httpserver

import "github.com/weir-run/weir/internal/http/socket"

func unsentBytes(uintptr) int { return -1 }

// awaitReadableBytes does not wait on this operating system.
func awaitReadableBytes(*socket.Conn, int) (arrived int, err error) { return 0, nil }

func growReceiveBuffer(*socket.Conn, int) {}
