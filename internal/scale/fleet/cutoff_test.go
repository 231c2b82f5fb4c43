package fleet

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

// The server speaks no HTTP, so that it gets no probes while its node reports on it.
func TestPodOnASilentNodeIsUsedWhileItAcceptsConnections(t *testing.T) {
	t.Parallel()
	for name, observer := range map[string]*function.ObserverSidecar{"plain": nil, "observed": {}} {
		t.Run(name, func(t *testing.T) {
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer listener.Close()
			go func() {
				for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
					_, _ = io.WriteString(conn, "220 this is no web server\r\n")
					_ = conn.Close()
				}
			}()
			f := runFleet(t, &Prober{RecheckInterval: 20 * time.Millisecond})
			info := function.Pod{Name: "a", UID: "1", Addr: listener.Addr().String(), Ready: true, Observer: observer}
			f.Put(functionOf(refOf(1), info))
			p := f.Get(refOf(1)).Pods()[0]
			started := func() bool { return p.State() == PodStarted }
			programtest.Eventually(t, "the pod has started", started)

			info.Ready, info.UnreachableNode = false, "node"
			if f.Put(functionOf(refOf(1), info)); !started() {
				t.Fatal("the mark alone has taken the pod out of service")
			}
			p.MarkUnreachable()
			programtest.Eventually(t, "a probe has found the pod again", started)
			_ = listener.Close()
			programtest.Eventually(t, "the pod is out of service", func() bool { return !started() })
		})
	}
}
