package bodies_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// queued returns the bytes in the send and receive queues of the TCP sockets of a process.
func queued(pid int) (total int) {
	own := map[string]bool{}
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for _, link := range links {
		target, _ := os.Readlink(link)
		own[strings.Trim(target, "socket:[]")] = true
	}
	for _, table := range []string{"tcp", "tcp6"} {
		text, _ := os.ReadFile("/proc/net/" + table)
		for line := range strings.Lines(string(text)) {
			var out, in int
			if fields := strings.Fields(line); own[fields[9]] {
				_, _ = fmt.Sscanf(fields[4], "%x:%x", &out, &in)
				delete(own, fields[9]) // a table that changes can repeat a line
			}
			total += out + in
		}
	}
	return total
}

// fill writes until the buffers on the way are full.
func fill(c net.Conn) {
	for {
		_ = c.SetWriteDeadline(time.Now().Add(200 * time.Millisecond))
		if n, _ := c.Write(content); n == 0 {
			return
		}
	}
}

// The receiver is fast at first, so that the kernel enlarges its buffers, and then stops.
//
//test:slow
func TestSlowReceiverFillsOnlySmallBuffers(t *testing.T) {
	const fast, limit = 50 << 20, 640 << 10 // the rest of a MiB is for the proxy's own buffer, and the kernel's overhead
	const endless, upgrade = "\r\nContent-Length: 99999999999", "\r\nConnection: Upgrade\r\nUpgrade: test"
	for name, start := range fronts {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			accepted := make(chan net.Conn)
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/long" {
					http.NotFound(w, r)
					return
				}
				c, _, _ := w.(http.Hijacker).Hijack()
				t.Cleanup(func() { c.Close() })
				accepted <- c
			}))
			defer server.Close()
			f := start(t, server.URL)
			for i, c := range []struct {
				name, method, request, response string
				up                              bool
			}{
				{"download", "GET", "", "200 OK" + endless, false},
				{"download without a length", "GET", "", "200 OK", false},
				{"upload", "POST", endless, "100 Continue", true},
				{"tunnel to the client", "GET", upgrade, "101 Switching Protocols" + upgrade, false},
				{"tunnel to the server", "GET", upgrade, "101 Switching Protocols" + upgrade, true},
			} {
				var sender net.Conn
				receiver := f.send(t, c.method, "/long", "HTTP/1.1"+c.request)
				if c.method == "POST" {
					_, _ = receiver.Write(content[:64<<10]) // weir waits for that
				}
				select {
				case sender = <-accepted:
					_ = sender.SetDeadline(time.Now().Add(programtest.WaitTimeout))
				case <-time.After(programtest.WaitTimeout):
					t.Fatalf("%s: no request", c.name)
				}
				_, _ = io.WriteString(sender, "HTTP/1.1 "+c.response+"\r\n\r\n")
				if c.request == upgrade {
					readResponse(t, receiver)
				}
				if c.up {
					sender, receiver = receiver, sender
				}
				received := make(chan error)
				go func() {
					_, err := io.CopyN(io.Discard, receiver, fast-16<<10) // the proxy may collect the last bytes
					received <- err
				}()
				for range fast / len(content) {
					_, _ = sender.Write(content)
				}
				if err := <-received; err != nil {
					t.Fatalf("%s: %v", c.name, err)
				}
				fill(sender)
				if n := queued(f.Process.Pid); n > (i+1)*limit || n == 0 {
					t.Fatalf("%s: %d KiB in the sockets for %d connections, want at most %d each", c.name, n>>10, i+1, limit>>10)
				}
			}
		})
	}
}
