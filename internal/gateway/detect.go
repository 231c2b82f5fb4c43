package gateway

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/httpserver"
)

const (
	// detectTimeout is how long a client has to begin an HTTP request. A client that waits for the server
	// to speak first is delayed by it. A slower HTTP client is still served, over TCP.
	detectTimeout = 250 * time.Millisecond
	// detectBytes is how much of a request line is looked at.
	detectBytes = 512
)

// detectingServer serves a port whose protocol is not declared. Connections that begin with an HTTP
// request get all that weir does for HTTP, and the others are forwarded unchanged.
type detectingServer struct {
	*httpserver.Server
	tcp *tcpServer
}

func newDetectingServer(server *httpserver.Server, tcp *tcpServer) detectingServer {
	server.Divert = func(conn net.Conn) (serve func()) {
		if isOtherProtocol(conn) && tcp.add(conn) {
			return func() { tcp.serve(conn) }
		}
		return nil
	}
	return detectingServer{server, tcp}
}

func (s detectingServer) Shutdown(ctx context.Context) error {
	if err := s.Server.Shutdown(ctx); err != nil {
		return err
	}
	return s.tcp.Shutdown(ctx)
}

func (s detectingServer) Close() error { return errors.Join(s.Server.Close(), s.tcp.Close()) }

// isOtherProtocol looks at the first bytes without consuming them. It returns false for HTTP, and for a
// connection that ends without data, such as a load balancer's health check, which must start no pod.
func isOtherProtocol(conn net.Conn) bool {
	raw, err := conn.(syscall.Conn).SyscallConn() // httpserver requires a descriptor
	if err != nil {
		return false
	}
	_ = conn.SetReadDeadline(time.Now().Add(detectTimeout))
	defer conn.SetReadDeadline(time.Time{})
	head, other := make([]byte, detectBytes), false
	err = raw.Read(func(fd uintptr) (known bool) {
		n, _, err := unix.Recvfrom(int(fd), head, unix.MSG_PEEK)
		if err != nil || n == 0 {
			return err != unix.EAGAIN
		}
		isHTTP, known := beginsRequest(head[:n])
		other = !isHTTP
		return known
	})
	return other || errors.Is(err, os.ErrDeadlineExceeded)
}

// beginsRequest reports whether head is the beginning of an HTTP request for a path, or HTTP/2's preface.
// known is false if that depends on the next bytes.
func beginsRequest(head []byte) (isHTTP, known bool) {
	line, _, complete := bytes.Cut(head, []byte("\n"))
	final := complete || len(head) >= detectBytes
	method, rest, _ := bytes.Cut(line, []byte(" "))
	switch {
	case len(method) == 0 || bytes.ContainsFunc(method, func(r rune) bool { return (r < 'A' || r > 'Z') && r != '-' }):
		return false, true
	case len(rest) == 0:
		return false, final
	case rest[0] != '/' && rest[0] != '*':
		return false, true
	case complete:
		return bytes.Contains(rest, []byte(" HTTP/")), true
	}
	return final, final
}
