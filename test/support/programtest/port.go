package programtest

import (
	"net"
	"slices"
	"strconv"
	"testing"

	"github.com/weir-run/weir/internal/host/portlock"
)

// Neither outgoing connections nor weir's replicas, builds and Services use these ports.
var ports = portlock.NewPortPool(6100, 7999, 1)

// blockedByBrowsers are the ports of that range to which browsers and Node's fetch refuse to connect.
var blockedByBrowsers = []int{6566, 6665, 6666, 6667, 6668, 6669, 6679, 6697}

// FreePort returns a TCP port that no program uses. No other call returns it until the test ends,
// even in other processes.
func FreePort(t testing.TB) int {
	t.Helper()
	port, err := ports.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(port.Release)
	if slices.Contains(blockedByBrowsers, port.Number) {
		return FreePort(t)
	}
	return port.Number
}

// FreeAddr returns a FreePort with the loopback address.
func FreeAddr(t testing.TB) string {
	t.Helper()
	return address(FreePort(t))
}

// Listen listens at a FreeAddr. After the test has closed the listener, no other test gets its port, and so
// connections are refused.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", FreeAddr(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func address(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
