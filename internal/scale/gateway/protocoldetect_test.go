package gateway

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

func FuzzBeginsRequest(f *testing.F) {
	for head, want := range map[string]string{
		"GET / HTTP/1.1\r\nHost: x\r\n":                    "true true",
		"M-SEARCH * HTTP/1.0\n":                            "true true",
		"PRI * HTTP/2.0\r\n\r\nSM":                         "true true",
		"GET /" + strings.Repeat("a", protocolDetectBytes): "true true",
		"GE":                                   "false false",
		"GET /a HT":                            "false false",
		"GET /key\r\n":                         "false true", // Redis
		"PING\r\n":                             "false true",
		"*1\r\n$4\r\nPING\r\n":                 "false true",
		"\x00\x00\x00\x08\x04\xd2\x16\x2f":     "false true", // PostgreSQL
		"\x16\x03\x01":                         "false true", // TLS
		"SSH-2.0-OpenSSH":                      "false true",
		"CONNECT example.com:443 HTTP/1.1\r\n": "false true",
		"OPTIONS * RTSP/1.0\r\n":               "false true",
		"GET http://example.com/proxy HTTP/1.1\r\n": "false true",
	} {
		if got := fmt.Sprint(beginsHTTPRequest([]byte(head))); got != want {
			f.Errorf("%.40q: %s, want %s", head, got, want)
		}
		f.Add([]byte(head))
	}
	// The result must not depend on how the bytes are split into packets.
	f.Fuzz(func(t *testing.T, head []byte) {
		head = head[:min(len(head), protocolDetectBytes)]
		whole, _ := beginsHTTPRequest(head)
		for n := 1; n < len(head); n++ {
			if isHTTP, known := beginsHTTPRequest(head[:n]); known && isHTTP != whole {
				t.Fatalf("%q is HTTP: %t, but %q: %t", head[:n], isHTTP, head, whole)
			}
		}
	})
}

func TestPortWithoutProtocol(t *testing.T) {
	t.Parallel()
	// The program greets a client, and then repeats what it sends.
	program, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { program.Close() })
	go func() {
		for {
			conn, err := program.Accept()
			if err != nil {
				return
			}
			go func() { defer conn.Close(); _, _ = io.Copy(conn, io.MultiReader(strings.NewReader("hello\n"), conn)) }()
		}
	}()
	port := programtest.FreePort(t)
	atZero := fleettest.NewFunction("f", 0, 0)
	atZero.ServicePorts = []function.ServicePort{{Listen: port, Detect: true}}
	running := *atZero
	running.Replicas, running.Pods = 1, []function.Pod{{Name: "f-0", UID: "f-0", Addr: program.Addr().String(), Ready: true}}
	g, fleet, provider := newGateway(t, nil)
	provider.OnWake = func(context.Context, function.Ref, int) error {
		fleettest.Put(fleet, &running, fleettest.NoWatchdogStatus)
		return nil
	}
	fleet.Put(atZero)
	ports := openServicePorts(t, g)
	programtest.Eventually(t, "open ports", g.servicePortsOpen)
	connect := func(send string) (*net.TCPConn, *bufio.Reader) {
		conn, err := net.DialTCP("tcp", nil, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		_, _ = io.WriteString(conn, send)
		return conn, bufio.NewReader(conn)
	}
	expect := func(in *bufio.Reader, lines ...string) {
		t.Helper()
		for _, want := range lines {
			if line, err := in.ReadString('\n'); line != want {
				t.Fatalf("%q, %v; want %q", line, err, want)
			}
		}
	}

	check, in := connect("")
	_ = check.CloseWrite()
	expect(in, "")
	_, in = connect("GET /_/health HTTP/1.1\r\nHost: f\r\n\r\n")
	expect(in, "HTTP/1.1 200 OK\r\n")
	if n := provider.WakeCount(); n != 0 {
		t.Errorf("health checks have woken the function %d times", n)
	}

	silent, fromSilent := connect("")
	expect(fromSilent, "hello\n")
	other, in := connect("*1\r\n")
	expect(in, "hello\n", "*1\r\n")
	other.Close()

	stopped := make(chan error, 1)
	go func() { stopped <- ports.Shutdown(t.Context()) }()
	programtest.Eventually(t, "a closed port", func() bool {
		conn, err := net.Dial("tcp", silent.RemoteAddr().String())
		return err != nil || conn.Close() != nil
	})
	_, _ = io.WriteString(silent, "still there\n")
	expect(fromSilent, "still there\n")
	if len(stopped) > 0 {
		t.Error("Shutdown has not waited for the connection")
	}
	silent.Close()
	if err := <-stopped; err != nil {
		t.Error(err)
	}
}
