package fwatchdog_test

import (
	"fmt"
	"io"
	"net"
	"os/exec"
	"testing"
)

//test:slow
func TestIdleConnectionsMakeRoom(t *testing.T) {
	t.Parallel()
	const probe = "GET /_/health HTTP/1.1\r\nHost: x\r\n\r\n"
	for name, c := range map[string]struct {
		sent    string
		metrics bool
	}{
		"silent":               {"", false},
		"keep-alive":           {probe, false},
		"partial header":       {probe[:30], false},
		"HTTP2":                {"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00", false},
		"metrics port":         {probe, true},
		"metrics port, header": {probe[:30], true},
	} {
		for mode, handler := range map[string]string{"http": child(t, "http"), "serializing": "cat"} {
			t.Run(mode+"/"+name, func(t *testing.T) {
				t.Parallel()
				w := startCommand(t, exec.Command("sh", "-c", `ulimit -n 256; exec "$0"`, fwatchdogPath(t)),
					"mode="+mode, "fprocess="+handler, "read_timeout=1h", "max_memory=off", "max_pids=off").ready()
				upload := func() *conn { return w.send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\na") }
				open := func(n int) {
					address := w.Addr
					if c.metrics {
						address = fmt.Sprintf("127.0.0.1:%d", w.MetricsPort)
					}
					for range n {
						idle, err := net.Dial("tcp", address)
						if err != nil {
							t.Fatal(err)
						}
						t.Cleanup(func() { idle.Close() })
						io.WriteString(idle, c.sent)
					}
					wantStatus(t, w.send(probe).response(), 200)
					w.waitMetric("http_requests_in_flight", 1)
				}
				requests, oldest := []*conn{upload()}, w.send("")
				open(100)
				oldest.write(probe) // is still open
				wantStatus(t, oldest.response(), 200)

				open(300)
				if _, err := oldest.Read(make([]byte, 1)); err != io.EOF {
					t.Errorf("the oldest connection: %v, want EOF", err)
				}
				for range 16 {
					requests = append(requests, upload())
				}
				for _, r := range requests {
					r.write("b")
					wantStatus(t, r.response(), 200)
				}
			})
		}
	}
}
