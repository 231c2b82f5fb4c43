package portlock

import (
	"io"
	"net"
	"strconv"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func listen(t *testing.T, address string, reusePort int) net.Listener {
	t.Helper()
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, reusePort) })
	}}
	l, err := config.Listen(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// serveOnce ends a server, and leaves a connection in TIME_WAIT at its port.
func serveOnce(t *testing.T, l net.Listener) {
	t.Helper()
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	server.Close()
	if _, err := io.ReadAll(client); err != nil {
		t.Fatal(err)
	}
}

func TestWatchNoticesAnotherServer(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "0.0.0.0", ""} {
		for reusePort := range 2 {
			port := ":" + strconv.Itoa(ownPorts(t, 1).first)
			first := listen(t, host+port, reusePort)
			w := &ListenerVerifier{Address: Resolve(t.Context(), "tcp", "127.0.0.1"+port)}
			holds, err := w.Check()
			if err != nil || !holds() || w.exclusive != (reusePort == 0) {
				t.Fatalf("%s, SO_REUSEPORT=%d: %v, exclusive is %t", host+port, reusePort, err, w.exclusive)
			}
			if reusePort == 0 {
				first.Close()
			}
			listen(t, host+port, reusePort)
			if holds() {
				t.Errorf("%s, SO_REUSEPORT=%d: the new listener is not noticed", host+port, reusePort)
			}
			if holds, err = w.Check(); err != nil || !holds() {
				t.Errorf("%s, SO_REUSEPORT=%d: the new listener is not accepted: %v", host+port, reusePort, err)
			}
		}
	}
}

func TestJoinableDependsOnlyOnThePresentServer(t *testing.T) {
	for _, earlier := range []int{0, 1} {
		for _, present := range []int{0, 1} {
			first := listen(t, "127.0.0.1:0", earlier)
			address := first.Addr().String()
			serveOnce(t, first)
			listen(t, address, present)
			if got := Resolve(t.Context(), "tcp", address).allowsReusePort(); got != (present == 1) {
				t.Errorf("SO_REUSEPORT=%d after a server with %d: joinable is %t", present, earlier, got)
			}
		}
	}
}
