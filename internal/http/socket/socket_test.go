package socket_test

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/weir-run/weir/internal/http/socket"
	"github.com/weir-run/weir/test/support/programtest"
)

// connect returns both ends of a connection.
func connect(t *testing.T) (c *socket.Conn, peer *net.TCPConn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dialed, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dialed.Close(); accepted.Close() })
	if c, err = socket.New(dialed); err != nil {
		t.Fatal(err)
	}
	return c, accepted.(*net.TCPConn)
}

// Readable must not take the error of a reset connection from Read.
func TestReadableKeepsError(t *testing.T) {
	t.Parallel()
	c, peer := connect(t)
	if c.Readable() {
		t.Error("readable before anything was sent")
	}
	_ = peer.SetLinger(0)
	_ = peer.Close()
	programtest.Eventually(t, "readable after a reset", c.Readable)
	if n, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("%d %v, want ECONNRESET", n, err)
	}
}
