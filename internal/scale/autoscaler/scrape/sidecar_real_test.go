package scrape

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

// TestRealObserver runs itself again in a network namespace, where the observer sees no other test.
//
//test:slow
func TestRealObserver(t *testing.T) {
	t.Parallel()
	const variable = "WEIR_TEST_OBSERVER"
	if os.Getenv(variable) == "" {
		if out, err := exec.Command("unshare", "-rn", "ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
			t.Skipf("network namespaces are not available: %v %s", err, out)
		}
		cmd := exec.Command("unshare", "-rn", "sh", "-c", `ip link set lo up && exec "$0" -test.run '^TestRealObserver$'`, os.Args[0])
		cmd.Env = append(os.Environ(), variable+"="+programtest.BuildFwatchdog(t))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	app, err := net.Listen("tcp", "127.0.0.1:6379")
	must(err)
	defer app.Close()
	programtest.Start(t, exec.Command(os.Getenv(variable), "observe"))
	await := func(what, rules string, done func(ObserverMetrics) bool) (o ObserverMetrics) {
		t.Helper()
		programtest.WaitFor(t, what, func() (err error) {
			if o, err = readObserverAt(t, contract.ObserverPort, rules); err == nil && !done(o) {
				err = fmt.Errorf("%+v", o)
			}
			return err
		})
		return o
	}
	if o := await("the largest rules", largestRules(), func(ObserverMetrics) bool { return true }); o.Unsure == contract.ObserverUnsupported {
		t.Skip("the kernel does not report sockets")
	}

	client := netip.MustParseAddr("127.0.0.9")
	conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: client.AsSlice()}}).Dial("tcp", app.Addr().String())
	must(err)
	defer conn.Close()
	_, err = io.WriteString(conn, "PING\r\n")
	must(err)
	served, err := app.Accept()
	must(err)
	defer served.Close()
	spec := &function.Spec{BusyWhileConnected: true}
	await("a busy peer", EncodeObserverRules(&function.ObserverSidecar{}, spec, nil), func(o ObserverMetrics) bool {
		return o.InFlight == 1 && !o.Outdated && slices.ContainsFunc(o.Peers, func(p ActivePeer) bool {
			return p.Peer == client && p.Port == 6379 && p.State != contract.PeerStateActive
		})
	})
	var last ObserverMetrics
	await("no activity if the peer is ignored", EncodeObserverRules(&function.ObserverSidecar{}, spec, []netip.Prefix{netip.PrefixFrom(client, 32)}), func(o ObserverMetrics) bool {
		defer func() { last = o }()
		return o.InFlight == 0 && o.Unsure == "" && o.LastActive.Equal(last.LastActive)
	})
}
