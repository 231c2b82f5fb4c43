package proxy

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const (
	shortUserTimeout = 2 * time.Second
	unreadLength     = 4 << 20
)

// sendUnread sends a request to an upstream, which calls pause instead of reading the data after the header.
func sendUnread(t *testing.T, request string, pause func(net.Conn)) (*http.Response, error) {
	p := newProxy(t, rawUpstream(t, func(c net.Conn, in *bufio.Reader) {
		r, err := http.ReadRequest(in)
		if err != nil || r.Method == http.MethodOptions {
			return
		}
		if IsUpgrade(r) {
			io.WriteString(c, "HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		}
		in.Peek(1)
		pause(c)
		if _, err := in.Discard(unreadLength); err == nil {
			io.WriteString(c, okResponse)
		}
	}))
	p.UnacknowledgedTimeout = shortUserTimeout
	client := send(t, newProxyServer(t, viaSendTo, p).Server, "")
	go io.WriteString(client, request)
	response, _, err := readResponse(bufio.NewReader(client), http.MethodPost)
	return response, err
}

func TestUpstreamMayReadLate(t *testing.T) {
	t.Parallel()
	for name, request := range map[string]string{
		"body":   postN(unreadLength),
		"tunnel": "GET / HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n" + strings.Repeat("x", unreadLength),
	} {
		parallel(t, name, func(t *testing.T) {
			response, err := sendUnread(t, request, func(net.Conn) { time.Sleep(2 * shortUserTimeout) })
			if err != nil || response.StatusCode != http.StatusOK {
				t.Errorf("%s, %v", status(response), err)
			}
		})
	}
}

func TestLostMachineIsDetectedBehindAClosedWindow(t *testing.T) {
	t.Parallel()
	response, err := sendUnread(t, postN(unreadLength), func(c net.Conn) {
		time.Sleep(shortUserTimeout / 4) // the timeout is suspended by now
		raw, _ := c.(*net.TCPConn).SyscallConn()
		raw.Control(func(fd uintptr) {
			dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET}}
			if err := unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll); err != nil {
				t.Error(err)
			}
		})
		<-t.Context().Done()
	})
	if err != nil || response.StatusCode != http.StatusBadGateway {
		t.Errorf("%s, %v", status(response), err)
	}
}
