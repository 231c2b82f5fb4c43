package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
)

// longUploadSize is more than the kernel's buffers take on both sides.
const longUploadSize = 64 << 20

// startLongUpload sends a request to the function f, as far as that reads it.
func (s *serverFixture) startLongUpload(protocol, header string) net.Conn {
	conn := s.dial(fmt.Sprintf("POST /function/f/ %s\r\nHost: x\r\nContent-Length: %d\r\n%s\r\n", protocol, longUploadSize, header))
	block := make([]byte, 64<<10)
	if _, err := conn.Write(block); err != nil {
		s.t.Fatal(err)
	}
	go func() {
		for sent := len(block); sent < longUploadSize; sent += len(block) {
			if _, err := conn.Write(block); err != nil {
				return
			}
		}
	}()
	return conn
}

//test:slow
func TestClientThatLeavesALongUploadIsNoDemand(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.HoldTime *= 10 })
	s.put("f", 1)
	conn := s.dial(fmt.Sprintf("POST /function/f/ HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", longUploadSize))
	// The client's own buffer takes what weir's does not, and the end of the connection waits behind that.
	if err := conn.(*net.TCPConn).SetWriteBuffer(1 << 20); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Write(make([]byte, 256<<10)); err != nil {
		t.Fatal(err)
	}
	s.awaitQueued("f", 1)
	conn.Close()
	s.awaitIdle("f")
}

//test:slow
func TestClientThatStaysGetsItsResponseUnchanged(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ protocol, header string }{{"HTTP/1.1", ""}, {"HTTP/1.0", ""}, {"HTTP/1.1", "Expect: 100-continue\r\n"}} {
		t.Run(c.protocol, func(t *testing.T) {
			t.Parallel()
			s := newServerFixture(t, nil)
			s.put("f", 1)
			in := bufio.NewReader(s.startLongUpload(c.protocol, c.header))
			if _, err := in.Peek(2); err != nil {
				t.Fatal(err)
			}
			s.start("f", noWatchdogPod(t, "p", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				n, _ := io.Copy(io.Discard, r.Body)
				fmt.Fprint(w, n)
			})))
			res, err := http.ReadResponse(in, nil)
			for err == nil && res.StatusCode == http.StatusContinue {
				res, err = http.ReadResponse(in, nil)
			}
			if err != nil {
				t.Fatal(err)
			}
			if body, err := io.ReadAll(res.Body); err != nil || res.Proto != c.protocol || string(body) != fmt.Sprint(longUploadSize) {
				t.Errorf("got %s %s with %q, and the error %v", res.Proto, res.Status, body, err)
			}
		})
	}
}
