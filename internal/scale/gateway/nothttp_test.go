package gateway

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

// TestServicePortThatIsNotHTTP: an Event says what to do if a client of an HTTP port waits for the
// server to speak, or sends something else.
//
//test:slow
func TestServicePortThatIsNotHTTP(t *testing.T) {
	t.Parallel()
	for name, client := range map[string]func(net.Conn){
		"server speaks first": func(conn net.Conn) {
			_ = conn.SetReadDeadline(time.Now().Add(1500 * time.Millisecond)) // the client's patience
			_, _ = conn.Read(make([]byte, 1))
		},
		"client speaks first": func(conn net.Conn) { _, _ = io.WriteString(conn, "*1\r\n$4\r\nPING\r\n") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			port := programtest.FreePort(t)
			fn := fleettest.NewFunction("f", 0, 0)
			fn.ServicePorts = []function.ServicePort{{Listen: port, Target: 6379}}
			g, fleet, provider := newGateway(t, nil)
			fleet.Put(fn)
			openServicePorts(t, g)
			programtest.Eventually(t, "open ports", g.servicePortsOpen)
			var events []function.Event
			programtest.Eventually(t, "an Event", func() bool {
				if events = provider.TakeEvents(); len(events) > 0 {
					return true
				}
				conn, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port))
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				client(conn)
				return false
			})
			if e := events[0]; len(events) != 1 || e.Reason != "NotHTTP" || !strings.Contains(e.Message, "port 6379") || !strings.Contains(e.Message, "appProtocol: tcp") {
				t.Errorf("%+v", events)
			}
		})
	}
}
