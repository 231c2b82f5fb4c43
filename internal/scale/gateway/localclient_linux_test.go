package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
)

// blockedUploadSize fits into the client's buffer, but not into weir's.
const blockedUploadSize = 300 << 10

// sendBlockedUpload returns when the client's kernel has the whole request to the function f.
func (s *serverFixture) sendBlockedUpload(framing string) *net.TCPConn {
	body := string(make([]byte, blockedUploadSize))
	if framing == "chunked" {
		body = fmt.Sprintf("Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", len(body), body)
	} else {
		body = fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body)
	}
	conn := s.dial("POST /function/f/ HTTP/1.1\r\nHost: x\r\n").(*net.TCPConn)
	if err := conn.SetWriteBuffer(1 << 20); err != nil {
		s.t.Fatal(err)
	}
	if _, err := io.WriteString(conn, body); err != nil {
		s.t.Fatal(err)
	}
	return conn
}

func TestLocalClientThatLeavesALongUploadIsNoDemand(t *testing.T) {
	t.Parallel()
	for _, framing := range []string{"length", "chunked"} {
		t.Run(framing, func(t *testing.T) {
			t.Parallel()
			s := newServerFixture(t, func(c *Config) { c.HoldTime *= 10 })
			s.put("f", 1)
			staying := s.sendBlockedUpload(framing)
			s.awaitQueued("f", 1)
			leaving := s.sendBlockedUpload(framing)
			s.awaitQueued("f", 2)
			if err := leaving.Close(); err != nil {
				t.Fatal(err)
			}
			s.awaitQueued("f", 1)

			s.start("f", noWatchdogPod(t, "p", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				n, _ := io.Copy(io.Discard, r.Body)
				_, _ = fmt.Fprint(w, n)
			})))
			res, err := http.ReadResponse(bufio.NewReader(staying), nil)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = res.Body.Close() }()
			if body, err := io.ReadAll(res.Body); err != nil || string(body) != fmt.Sprint(blockedUploadSize) {
				t.Errorf("the client that stayed got %s with %q, and the error %v", res.Status, body, err)
			}
			s.awaitIdle("f")
		})
	}
}
