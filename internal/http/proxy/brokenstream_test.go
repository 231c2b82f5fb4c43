package proxy

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
)

// TestBrokenStreamKeepsItsLastData: a handler's last words often say why it has ended. They arrive here
// together with the fault, so that no wait flushes them.
func TestBrokenStreamKeepsItsLastData(t *testing.T) {
	const head, last = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n", "4\r\nlast\r\nbroken\r\n"
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		for name, parts := range map[string][2]string{
			"a stream by its type":      {head + "Content-Type: text/event-stream\r\n\r\n" + last, ""},
			"a response that has begun": {head + "\r\n", last},
		} {
			begun := make(chan struct{})
			f := newProxyServer(t, via, newProxy(t, rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
				if _, _, err := readRequest(br); err == nil {
					_, _ = io.WriteString(c, parts[0])
					<-begun
					_, _ = io.WriteString(c, parts[1])
				}
			})))
			res, err := http.ReadResponse(bufio.NewReader(send(t, f.Server, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")), nil)
			close(begun)
			if err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}
			if body, err := io.ReadAll(res.Body); string(body) != "last" || !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("%s: got %q, %v; want the last data and an error", name, body, err)
			}
		}
	})
}
