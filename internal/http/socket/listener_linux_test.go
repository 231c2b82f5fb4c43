package socket_test

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/http/socket"
	"github.com/weir-run/weir/test/support/programtest"
)

// accept returns a connection of ListenHTTP, and its client.
func accept(t *testing.T, listen, host string) (*socket.Conn, net.Conn) {
	t.Helper()
	l, err := socket.ListenHTTP(listen)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	client, err := net.Dial("tcp", net.JoinHostPort(host, port))
	if err != nil && host == "::1" {
		t.Skipf("no IPv6: %v", err)
	} else if err != nil {
		t.Fatal(err)
	}
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close(); accepted.Close() })
	client.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	c, err := socket.New(accepted)
	if err != nil {
		t.Fatal(err)
	}
	return c, client
}

func TestAcceptedAddressesAndOptions(t *testing.T) {
	for _, c := range [][2]string{{"127.0.0.1:0", "127.0.0.1"}, {":0", "127.0.0.1"}, {":0", "::1"}} {
		t.Run(c[0]+" from "+c[1], func(t *testing.T) {
			server, client := accept(t, c[0], c[1])
			if server.RemoteAddr().String() != client.LocalAddr().String() || server.LocalAddr().String() != client.RemoteAddr().String() {
				t.Errorf("%s to %s is seen as %s to %s", client.LocalAddr(), client.RemoteAddr(), server.RemoteAddr(), server.LocalAddr())
			}
			server.Raw.Control(func(fd uintptr) {
				for _, o := range [][3]int{{unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1}, {unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, 15}, {unix.IPPROTO_TCP, unix.TCP_NODELAY, 1}} {
					if got, err := unix.GetsockoptInt(int(fd), o[0], o[1]); got != o[2] {
						t.Errorf("option %v: got %d, %v", o, got, err)
					}
				}
				if flags, _ := unix.FcntlInt(fd, unix.F_GETFD, 0); flags&unix.FD_CLOEXEC == 0 {
					t.Error("a handler would inherit the connection")
				}
			})
		})
	}
}

// TestAcceptedBeforeItWaits: what is set before the poller has the connection applies too.
func TestAcceptedBeforeItWaits(t *testing.T) {
	buffer := make([]byte, 8)
	c, _ := accept(t, "127.0.0.1:0", "127.0.0.1")
	c.SetReadDeadline(time.Now().Add(time.Millisecond))
	if _, err := c.Read(buffer); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("read: %v", err)
	}

	c, _ = accept(t, "127.0.0.1:0", "127.0.0.1")
	c.SetWriteDeadline(time.Unix(1, 0))
	if _, err := c.Write(buffer); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("write: %v", err)
	}

	c, client := accept(t, "127.0.0.1:0", "127.0.0.1")
	c.Conn.(interface{ SetLinger(int) error }).SetLinger(0)
	if c.Close() != nil || c.Close() == nil {
		t.Error("only the first Close may close the descriptor")
	}
	if _, err := c.Write(buffer); !errors.Is(err, net.ErrClosed) {
		t.Errorf("write after Close: %v", err)
	}
	if _, err := client.Read(buffer); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the client gets %v", err)
	}
}

func TestCloseInterruptsAccepted(t *testing.T) {
	for range 200 {
		c, _ := accept(t, "127.0.0.1:0", "127.0.0.1")
		go c.Close()
		if _, err := c.Read(make([]byte, 1)); err == nil || err == io.EOF {
			t.Fatalf("got %v", err)
		}
	}
}

func TestFinalWrite(t *testing.T) {
	c, client := accept(t, "127.0.0.1:0", "127.0.0.1")
	if n, err := c.TryWriteAll([][]byte{[]byte("a"), []byte("bc"), []byte("d")}, socket.HintLastWrite); n != 4 || err != nil {
		t.Fatal(n, err)
	}
	if got, err := io.ReadAll(client); string(got) != "abcd" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestDetach(t *testing.T) {
	c, client := accept(t, "127.0.0.1:0", "127.0.0.1")
	detached := c.Detach().(*net.TCPConn)
	c.Close()
	io.WriteString(detached, "a")
	detached.Close()
	if got, err := io.ReadAll(client); string(got) != "a" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}

// TestAcceptor: a task gets all of more connections than a turn, and ends when the listener is closed.
func TestAcceptor(t *testing.T) {
	l, err := socket.ListenHTTP("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	const clients = 100
	for range clients {
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	accepted := 0
	err = socket.RunAcceptLoop(l, func(task *socket.Task) error {
		if task == nil {
			t.Error("the acceptor is no task")
		}
		for {
			c, err := l.Accept()
			if err != nil {
				return err
			}
			c.Close()
			if accepted++; accepted == clients {
				go l.Close()
			}
		}
	})
	if accepted != clients || !errors.Is(err, net.ErrClosed) {
		t.Errorf("%d connections, then %v", accepted, err)
	}
	if c, err := net.Dial("tcp", l.Addr().String()); err == nil {
		c.Close()
		t.Error("the port is still open")
	}
}

// net/http's server for HTTP/2 panics without the client's address.
func TestDetachAfterReset(t *testing.T) {
	c, client := accept(t, "127.0.0.1:0", "127.0.0.1")
	client.(*net.TCPConn).SetLinger(0)
	client.Close()
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("read: %v", err)
	}
	detached := c.Detach()
	defer detached.Close()
	if got := detached.RemoteAddr(); got == nil || got.String() != client.LocalAddr().String() {
		t.Errorf("got the address %v, want %s", got, client.LocalAddr())
	}
}
