package watchdog

import (
	"io"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

// fromGateway is a header line of the requests that a gateway sends.
const fromGateway = contract.HeaderStartTime + ": 1\r\n"

// The client sends its whole body before it reads, as Python's does.
func TestRejectionClosesOnlyDirectConnections(t *testing.T) {
	t.Parallel()
	for setting, status := range map[string]int{"max_queue=0": 429, "queue_timeout=1ms": 503} {
		b := startBusy(t, echo, setting)
		for _, size := range []int{0, 5, 200 << 10, 1 << 20} {
			c := b.send("")
			if _, err := io.WriteString(c.conn, post("direct", unique(size))); err != nil {
				t.Fatal(err)
			}
			if !c.want(status, "").Close {
				t.Fatalf("%s, %d bytes: the connection stays open", setting, size)
			}
			if _, err := c.in.ReadByte(); err != io.EOF {
				t.Errorf("%s, %d bytes: after the response: %v", setting, size, err)
			}
			c.conn.Close()
		}
		for _, head := range []string{"GET / HTTP/1.1\r\n" + fromGateway, "GET /_/ready HTTP/1.1\r\n"} {
			if resp, _ := b.send(head + "Host: x\r\n\r\n").response(); resp.Close {
				t.Errorf("%s: %q closes the connection", setting, head)
			}
		}
	}
}
