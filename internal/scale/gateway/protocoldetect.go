package gateway

import (
	"bytes"
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/http/httpserver"
)

const (
	// protocolDetectTimeout is how long a client has to begin an HTTP request or end a health check. A client that
	// waits for the server to speak first is delayed by this time. A slower HTTP client is still served, over TCP.
	protocolDetectTimeout = 250 * time.Millisecond
	// protocolDetectBytes is how much of a request line is looked at.
	protocolDetectBytes = 512
)

// errClientGone is the result of a connection that was reset, or has ended without data.
var errClientGone = errors.New("the client has closed its connection")

// protocolDetectingServer serves a port that need not be HTTP. The first bytes of a connection decide whether it is
// forwarded unchanged, or gets all that weir does for HTTP.
type protocolDetectingServer struct {
	*httpserver.Server
	tcp *tcpServer
}

// newProtocolDetectingServer serves a connection with HTTP if isHTTP accepts the first bytes. isHTTP gets up to size
// bytes, and returns known=false if it needs more. A connection that ends without data, such as a load
// balancer's health check, is not forwarded either, because it must start no pod.
func newProtocolDetectingServer(server *httpserver.Server, tcp *tcpServer, size int, isHTTP func(head []byte) (yes, known bool)) protocolDetectingServer {
	server.Divert = func(conn net.Conn) (serve func()) {
		_ = conn.SetReadDeadline(time.Now().Add(protocolDetectTimeout))
		defer conn.SetReadDeadline(time.Time{})
		var yes, known bool
		err := peek(conn, size, func(head []byte) bool {
			yes, known = isHTTP(head)
			return known
		})
		if !yes && err != errClientGone && tcp.trackConn(conn) {
			return func() { tcp.serve(conn) }
		}
		return nil
	}
	return protocolDetectingServer{server, tcp}
}

func (s protocolDetectingServer) Shutdown(ctx context.Context) error {
	if err := s.Server.Shutdown(ctx); err != nil {
		return err
	}
	return s.tcp.Shutdown(ctx)
}

func (s protocolDetectingServer) Close() error { return errors.Join(s.Server.Close(), s.tcp.Close()) }

// peek calls enough with up to size unread bytes whenever more have arrived, until it returns true or the read
// deadline has passed. It consumes nothing.
func peek(conn net.Conn, size int, enough func(head []byte) bool) error {
	raw, err := conn.(syscall.Conn).SyscallConn() // httpserver requires a descriptor
	if err != nil {
		return err
	}
	head, gone := make([]byte, size), false
	err = raw.Read(func(fd uintptr) (done bool) {
		n, _, err := unix.Recvfrom(int(fd), head, unix.MSG_PEEK)
		if err != nil || n == 0 {
			gone = err != unix.EAGAIN
			return gone
		}
		if enough(head[:n]) {
			return true
		}
		_, err = unix.Getpeername(int(fd)) // unread data hides a reset
		gone = err != nil
		return gone
	})
	if gone {
		return errClientGone
	}
	return err
}

// beginsHTTPRequest reports whether head is the beginning of an HTTP request for a path, or HTTP/2's preface.
// known is false if the answer depends on the next bytes.
func beginsHTTPRequest(head []byte) (isHTTP, known bool) {
	line, _, complete := bytes.Cut(head, []byte("\n"))
	final := complete || len(head) >= protocolDetectBytes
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
