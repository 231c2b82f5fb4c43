package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

// portFixture is the function f at zero, with one port of its Service. The test plays its pod.
type portFixture struct {
	*serverFixture
	fn       function.Function
	ports    *ServicePorts
	pod      net.Listener
	portAddr string
}

func newPortFixture(t *testing.T, port function.ServicePort, change func(*function.Function)) *portFixture {
	t.Helper()
	pod, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { pod.Close() })
	port.Listen = programtest.FreePort(t)
	f := &portFixture{fn: *fleettest.NewFunction("f", 0, 0), pod: pod, portAddr: fmt.Sprintf("127.0.0.1:%d", port.Listen)}
	f.serverFixture = newServerFixture(t, func(cfg *Config) { cfg.Fleet = fleet.New(fleet.Config{}) })
	f.fn.ServicePorts, f.fn.Observed = []function.ServicePort{port}, true
	if change != nil {
		change(&f.fn)
	}
	f.fleet.Put(&f.fn)
	f.ports = openServicePorts(t, f.g)
	programtest.Eventually(t, "an open port", f.g.servicePortsOpen)
	return f
}

func (f *portFixture) startPod() {
	running := f.fn
	running.Replicas, running.Pods = 1, []function.Pod{{Name: "f-0", UID: "f-0", Addr: f.pod.Addr().String(), Ready: true}}
	if f.fn.Observed {
		running.Pods[0].Observer = &function.ObserverSidecar{}
	}
	fleettest.Put(f.fleet, &running, fleettest.NoWatchdogStatus)
}

// side is one end of a connection.
type side struct {
	*net.TCPConn
	t  testing.TB
	in *bufio.Reader
}

func (f *portFixture) side(conn net.Conn, err error) side {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	return side{conn.(*net.TCPConn), f.t, bufio.NewReader(conn)}
}

func (f *portFixture) connect(addr, text string) side {
	f.t.Helper()
	s := f.side(net.Dial("tcp", addr))
	s.send(text)
	return s
}

func (f *portFixture) accept() side {
	f.t.Helper()
	_ = f.pod.(*net.TCPListener).SetDeadline(time.Now().Add(programtest.WaitTimeout))
	return f.side(f.pod.Accept())
}

func (s side) send(text string) { _, _ = io.WriteString(s, text) }

// readUntil returns what has arrived when it ends with end.
func (s side) readUntil(end string) (text string) {
	s.t.Helper()
	for !strings.HasSuffix(text, end) {
		line, err := s.in.ReadString('\n')
		if text += line; err != nil {
			s.t.Fatalf("%q, %v; want %q", text, err, end)
		}
	}
	return text
}

// longLivedKind is a way to open a long-lived connection.
type longLivedKind struct {
	port              function.ServicePort
	viaGateway        bool
	request, response string
}

const (
	upgradeRequest  = "GET /function/f/ HTTP/1.1\r\nHost: f\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	upgradeResponse = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	eventsRequest   = "GET /function/f/ HTTP/1.1\r\nHost: f\r\nAccept: text/event-stream\r\n\r\n"
	eventsResponse  = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n"
)

var longLivedKinds = map[string]longLivedKind{
	"TCP":                  {function.ServicePort{TCP: true}, false, "login\r\n\r\n", "welcome\r\n\r\n"},
	"detected":             {function.ServicePort{Detect: true}, false, "login\r\n\r\n", "welcome\r\n\r\n"},
	"WebSocket":            {function.ServicePort{}, false, upgradeRequest, upgradeResponse},
	"WebSocket at gateway": {function.ServicePort{}, true, upgradeRequest, upgradeResponse},
	"events":               {function.ServicePort{}, false, eventsRequest, eventsResponse},
}

func (k longLivedKind) dial(f *portFixture) side {
	if k.viaGateway {
		return f.connect(f.addr, k.request)
	}
	return f.connect(f.portAddr, k.request)
}

// answer accepts a connection in the pod, and responds.
func (k longLivedKind) answer(f *portFixture) side {
	pod := f.accept()
	pod.readUntil("\r\n\r\n")
	pod.send(k.response)
	return pod
}

func (k longLivedKind) open(f *portFixture) (client, pod side) {
	client, pod = k.dial(f), k.answer(f)
	client.readUntil("\r\n\r\n")
	return client, pod
}

// expectKept checks whether the report keeps the function and its pod, and that it has no load.
func (f *portFixture) expectKept(when string, want bool) {
	f.t.Helper()
	before, d := f.demand("f"), f.demand("f")
	pod := d.Pods["f-0"]
	if d.Running > 0 != want || pod.Connections > 0 != want || !want && !d.LastEnd.Equal(before.LastEnd) {
		f.t.Errorf("%s: kept is not %t: %+v", when, want, d)
	}
	if d.Running > 1 || pod.Running > 0 || pod.RunningSeconds != before.Pods["f-0"].RunningSeconds {
		f.t.Errorf("%s: load: %+v", when, d)
	}
}

func TestIdleConnectionsAreNoLoad(t *testing.T) {
	t.Parallel()
	for name, kind := range longLivedKinds {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newPortFixture(t, kind.port, func(fn *function.Function) { fn.Spec.Concurrency = 1 })
			clients := []side{kind.dial(f), kind.dial(f), kind.dial(f)}
			f.awaitQueued("f", len(clients))
			if d, load := f.demand("f"), f.dispatcher("f").Load(); d.Waiting != 1 || load.Waiting != len(clients) {
				t.Errorf("at zero, %d count as %d requests; want 3 as 1", load.Waiting, d.Waiting)
			}
			f.startPod()
			var pods []side
			for range clients { // more than the pod has slots
				pods = append(pods, kind.answer(f))
			}
			for _, c := range clients {
				c.readUntil("\r\n\r\n")
			}
			f.expectKept("idle", false)

			sent := time.Now()
			for _, p := range pods {
				p.send("news\n")
			}
			for _, c := range clients {
				c.readUntil("news\n")
			}
			f.expectKept("after data of the pod", false)
			active := f.demand("f").LastEnd
			if active.Before(sent) {
				t.Error("data of the pod is no activity")
			}
			if n := f.g.dispatch.RequestsInProgress(); n != len(clients) {
				t.Errorf("weir would wait for %d connections when it stops", n)
			}
			for i := range clients {
				_, _ = clients[i].Close(), pods[i].Close()
			}
			f.awaitIdle("f")
			if !f.demand("f").LastEnd.Equal(active) {
				t.Error("the end of an idle connection is activity")
			}
		})
	}
}

func TestWaitingConnectionKeepsPod(t *testing.T) {
	t.Parallel()
	for name, kind := range longLivedKinds {
		if name == "events" { // its client cannot send
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newPortFixture(t, kind.port, nil)
			f.startPod()
			client, pod := kind.open(f)
			query := strings.Repeat("long ", 1000) + "query\n"
			client.send(query)
			pod.readUntil(query)
			f.expectKept("during a query", true)
			pod.send("result\n")
			client.readUntil("result\n")
			f.expectKept("after its result", false)

			f.fn.Spec.BusyWhileConnected = true
			f.startPod()
			f.expectKept("with busy-while-connected", true)
			_ = client.CloseWrite()
			_, _ = io.Copy(io.Discard, pod)
			f.expectKept("after the client has gone", false)
		})
	}
}

func TestConnectionWithoutSidecarIsRequest(t *testing.T) {
	t.Parallel()
	for name, kind := range longLivedKinds {
		f := newPortFixture(t, kind.port, func(fn *function.Function) { fn.Observed = false })
		f.startPod()
		kind.open(f)
		kind.open(f)
		if d := f.demand("f"); d.Running != 2 || d.Pods["f-0"].Running != 2 {
			t.Errorf("%s: %+v", name, d)
		}
	}
}

// A model that streams its answer is at work.
func TestStreamedResponseToPostIsRequest(t *testing.T) {
	t.Parallel()
	f := newPortFixture(t, function.ServicePort{}, nil)
	f.startPod()
	longLivedKind{request: strings.Replace(eventsRequest, http.MethodGet, http.MethodPost, 1), response: eventsResponse}.open(f)
	if d := f.demand("f"); d.Pods["f-0"].Running != 1 {
		t.Errorf("%+v", d)
	}
}
