package gateway

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

// openServicePorts serves the Services of the gateway's functions until the test ends.
func openServicePorts(t *testing.T, g *Gateway) *ServicePorts {
	t.Helper()
	s := g.NewServicePorts(func(h http.Handler) *httpserver.Server {
		return &httpserver.Server{Handler: h, HTTP2: &http.Server{Handler: h, Protocols: unencryptedHTTP2()}}
	})
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { defer close(ended); _ = s.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-ended; _ = s.Close() })
	return s
}

func portOf(addr string) (port int) {
	_, text, _ := net.SplitHostPort(addr)
	_, _ = fmt.Sscan(text, &port)
	return port
}

// TestServicePorts: a connection to a port of a function's Service wakes the function, and gets what
// the pod would respond. Then the client is asked to connect again.
func TestServicePorts(t *testing.T) {
	t.Parallel()
	program := func(name string) *httptest.Server {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			fmt.Fprintf(w, "%s: %s %s %s %s %s", name, r.Method, r.Host, r.RequestURI, r.Header.Get("Authorization"), body)
		}))
		t.Cleanup(s.Close)
		return s
	}
	main, admin := program("main"), program("admin")
	echo, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { echo.Close() })
	go func() {
		for {
			conn, err := echo.Accept()
			if err != nil {
				return
			}
			go func() { defer conn.Close(); _, _ = io.Copy(conn, conn) }()
		}
	}()

	ports := []int{programtest.FreePort(t), programtest.FreePort(t), programtest.FreePort(t)}
	atZero := fleettest.NewFunction("f", 0, 0)
	atZero.ServicePorts = []function.ServicePort{
		{Listen: ports[0]}, {Listen: ports[1], Target: portOf(admin.Listener.Addr().String())},
		{Listen: ports[2], Target: portOf(echo.Addr().String()), TCP: true},
	}
	running := *atZero
	running.Replicas = 1
	running.Pods = []function.Pod{{Name: "f-0", UID: "f-0", Addr: main.Listener.Addr().String(), Ready: true}}
	var g *Gateway
	g, fleet, provider := newGateway(t, nil)
	provider.OnWake = func(context.Context, function.Ref, int) error {
		fleettest.Put(g.cfg.Fleet, &running, fleettest.NoWatchdogStatus)
		return nil
	}
	fleet.Put(atZero)
	openServicePorts(t, g)
	address := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	programtest.Eventually(t, "open ports", g.servicePortsOpen)

	// The paths of weir's API belong to the function here.
	request, _ := http.NewRequest(http.MethodPost, "http://"+address(0)+"/system/functions?a=%2F", strings.NewReader("body"))
	request.Host = "shop.example.com"
	request.SetBasicAuth("admin", "secret")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	text, _ := io.ReadAll(response.Body)
	_ = response.Body.Close()
	if want := "main: POST shop.example.com /system/functions?a=%2F " + request.Header.Get("Authorization") + " body"; string(text) != want || !response.Close {
		t.Errorf("%q, connection closed: %t; want %q and true", text, response.Close, want)
	}
	if n := provider.WakeCount(); n != 1 {
		t.Errorf("woken %d times, want 1", n)
	}
	if response, err = http.Get("http://" + address(1) + "/x"); err != nil {
		t.Fatal(err)
	}
	text, _ = io.ReadAll(response.Body)
	_ = response.Body.Close()
	if !strings.HasPrefix(string(text), "admin: GET") {
		t.Errorf("another port: %q", text)
	}

	conn, err := net.Dial("tcp", address(2))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, _ = io.WriteString(conn, "any protocol\n")
	if line, err := bufio.NewReader(conn).ReadString('\n'); line != "any protocol\n" {
		t.Errorf("TCP: %q, %v", line, err)
	}
	_ = conn.Close()

	fleet.Delete(atZero.Ref)
	programtest.Eventually(t, "closed ports", func() bool {
		conn, err := net.DialTimeout("tcp", address(0), time.Second)
		if err == nil {
			_ = conn.Close()
		}
		return err != nil
	})
}

// TestServicePortWithoutReadyPod: while the provider sends connections here, persistent ones stay.
func TestServicePortWithoutReadyPod(t *testing.T) {
	t.Parallel()
	pod := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(pod.Close)
	port := programtest.FreePort(t)
	fn := fleettest.NewFunction("f", 1, 0)
	fn.ServicePorts = []function.ServicePort{{Listen: port}}
	fn.Pods = []function.Pod{{Name: "f-0", UID: "f-0", Addr: pod.Listener.Addr().String()}}
	g, fleet, _ := newGateway(t, nil)
	fleettest.Put(fleet, fn, fleettest.NoWatchdogStatus)
	openServicePorts(t, g)
	programtest.Eventually(t, "an open port", g.servicePortsOpen)
	response, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/", port))
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close()
	if response.Close || response.StatusCode != http.StatusNotFound {
		t.Errorf("%s, connection closed: %t", response.Status, response.Close)
	}
}

// TestServicePortHTTP2: a client with HTTP/2 gets GOAWAY when a pod is ready, and connects again.
func TestServicePortHTTP2(t *testing.T) {
	t.Parallel()
	pod := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") }))
	t.Cleanup(pod.Close)
	port := programtest.FreePort(t)
	fn := fleettest.NewFunction("f", 1, 0)
	fn.ServicePorts = []function.ServicePort{{Listen: port}}
	fn.Pods = []function.Pod{{Name: "f-0", UID: "f-0", Addr: pod.Listener.Addr().String(), Ready: true}}
	g, fleet, _ := newGateway(t, nil)
	fleettest.Put(fleet, fn, fleettest.NoWatchdogStatus)
	openServicePorts(t, g)
	programtest.Eventually(t, "an open port", g.servicePortsOpen)
	var connections atomic.Int32
	transport := &http.Transport{Protocols: unencryptedHTTP2(), DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		connections.Add(1)
		return new(net.Dialer).DialContext(ctx, network, addr)
	}}
	t.Cleanup(transport.CloseIdleConnections)
	for i := range 3 {
		response, err := (&http.Client{Transport: transport}).Get(fmt.Sprintf("http://127.0.0.1:%d/", port))
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(response.Body)
		_ = response.Body.Close()
		if string(text) != "hello" || response.ProtoMajor != 2 || err != nil {
			t.Errorf("%s %q, %v", response.Proto, text, err)
		}
		programtest.Eventually(t, "the end of the connection", func() bool { return g.servicePorts.connections() == 0 })
		if connections.Swap(0) == 0 { // the client may also dial twice
			t.Errorf("request %d needed no new connection", i)
		}
	}
}

// connections returns the number of open HTTP connections.
func (s *ServicePorts) connections() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.open {
		n += p.server.(*httpserver.Server).Connections()
	}
	return n
}
