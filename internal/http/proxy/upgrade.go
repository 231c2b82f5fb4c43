package proxy

import (
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/socket"
)

const (
	// A write counts as blocked after blockedWriteTime. The kernel then holds at least blockedWriteSize, and may take more, so
	// the tunnel asks for that memory again at each blockedWriteInterval.
	blockedWriteTime     = 10 * time.Millisecond
	blockedWriteInterval = 250 * time.Millisecond
	blockedWriteSize     = 128 << 10
)

// tunnel is an upgraded connection. It copies data in both directions until both
// sides have closed it.
type tunnel struct {
	client, upstream net.Conn
	traffic          TrafficObserver // may be nil
	memory           Memory          // may be nil
}

// TrafficObserver is told what the two sides of a tunnel or an event stream do, before the other side can know.
type TrafficObserver interface {
	RecordData(byClient bool)
	// RecordHalfClose means that this side sends nothing more.
	RecordHalfClose(byClient bool)
}

// IsUpgrade reports whether the upstream may make a tunnel of r.
func IsUpgrade(r *http.Request) bool { return upgradeProtocols(r) != "" }

// reportLongLived calls Request.OnLongLived.
func (x *exchange) reportLongLived() {
	if x.request.OnLongLived != nil {
		x.traffic = x.request.OnLongLived()
	}
}

func (t *tunnel) close() {
	t.client.Close()
	t.upstream.Close()
}

// runTunnel hijacks the client's connection, forwards the 101 response and returns
// when the tunnel is closed. There is no time limit.
func (x *exchange) runTunnel() error {
	client, rw, err := http.NewResponseController(x.w).Hijack()
	if err != nil {
		return x.classifyError(err)
	}
	defer client.Close()
	client.SetDeadline(time.Time{})
	x.conn.SetDeadline(time.Time{})
	x.reportLongLived()
	t := &tunnel{client, x.conn.Detach(), x.traffic, x.request.Memory}
	defer t.upstream.Close()
	if !x.proxy.tunnels.add(t) {
		return nil
	}
	defer x.proxy.tunnels.remove(t)
	x.proxy.userTimeouts.watch(t.upstream, x.proxy.UnacknowledgedTimeout)
	defer x.proxy.userTimeouts.forget(t.upstream)

	toClient := append(x.switchingProtocolsHead(), x.in.buffered()...)
	toUpstream := make([]byte, rw.Reader.Buffered())
	io.ReadFull(rw.Reader, toUpstream)
	x.in.reset() // releases the buffers, because a tunnel may stay open for days
	if t.traffic != nil {
		t.traffic.RecordData(len(toUpstream) > 0)
	}
	if _, err := client.Write(toClient); err != nil {
		return nil
	}
	if _, err := t.upstream.Write(toUpstream); err != nil {
		return nil
	}
	t.run()
	return nil
}

// Tunnel copies data between two connections in both directions until both sides have closed theirs.
// The caller closes the connections. traffic and memory may be nil.
func Tunnel(client, upstream net.Conn, traffic TrafficObserver, memory Memory) {
	(&tunnel{client, upstream, traffic, memory}).run()
}

func (t *tunnel) run() {
	socket.LimitBuffers(t.client)
	socket.LimitBuffers(t.upstream)
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		t.copy(t.upstream, t.client)
	}()
	t.copy(t.client, t.upstream)
	<-sent
}

// switchingProtocolsHead is the head of the 101 response.
func (x *exchange) switchingProtocolsHead() []byte {
	h := http.Header{}
	x.head.copyTo(h)
	x.modifyHeader(h)
	h[contract.HeaderServerTiming] = slices.Concat(h[contract.HeaderServerTiming], x.w.Header()[contract.HeaderServerTiming])
	b := append([]byte(nil), "HTTP/1.1 101 "+http.StatusText(http.StatusSwitchingProtocols)+"\r\n"...)
	b = appendField(b, "Connection", "Upgrade")
	b = appendField(b, "Upgrade", x.head.upgrade)
	for name, values := range h {
		if name == "Content-Length" {
			continue
		}
		for _, value := range values {
			b = appendField(b, name, value)
		}
	}
	return append(b, '\r', '\n')
}

// copy forwards data from src to dst. When src closes its sending side, copy does the
// same for dst. An error closes both connections.
func (t *tunnel) copy(dst, src net.Conn) {
	if err := t.copyData(dst, src); err != nil {
		t.close()
		return
	}
	half, ok := dst.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil {
		t.close()
	}
}

// copyData copies until the end of src. io.Copy would keep a pipe of 1 MiB.
func (t *tunnel) copyData(dst, src net.Conn) error {
	buf := make([]byte, 1<<10) // most tunnels are idle
	for {
		n, err := src.Read(buf)
		if n > 0 {
			if t.traffic != nil {
				t.traffic.RecordData(src == t.client)
			}
			if err := t.write(dst, buf[:n]); err != nil {
				return err
			}
		}
		switch {
		case err == io.EOF:
			if t.traffic != nil {
				t.traffic.RecordHalfClose(src == t.client)
			}
			return nil
		case err != nil:
			return err
		case n == len(buf) && n < copyBufferSize:
			if t.memory == nil || t.memory.ChangeBuffers(int64(3*n)) {
				buf = make([]byte, 4*n)
			}
		}
	}
}

// write reserves the kernel's buffers while dst does not read.
func (t *tunnel) write(dst net.Conn, p []byte) error {
	if t.memory == nil {
		_, err := dst.Write(p)
		return err
	}
	writeFor := func(d time.Duration) error {
		_ = dst.SetWriteDeadline(time.Now().Add(d))
		defer dst.SetWriteDeadline(time.Time{})
		n, err := dst.Write(p)
		p = p[n:]
		return err
	}
	err := writeFor(blockedWriteTime)
	for errors.Is(err, os.ErrDeadlineExceeded) && t.memory.ChangeSockets(blockedWriteSize) {
		err = writeFor(blockedWriteInterval)
		t.memory.ChangeSockets(-blockedWriteSize)
	}
	if tcp, ok := dst.(interface{ SetLinger(int) error }); ok && err != nil {
		_ = tcp.SetLinger(0) // or the kernel would keep the unsent data
	}
	return err
}

// openTunnels are the open tunnels of a Proxy.
type openTunnels struct {
	mu     sync.Mutex
	open   map[*tunnel]struct{}
	closed bool
}

// add registers t. It returns false after close.
func (ts *openTunnels) add(t *tunnel) (added bool) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.closed {
		return false
	}
	if ts.open == nil {
		ts.open = map[*tunnel]struct{}{}
	}
	ts.open[t] = struct{}{}
	return true
}

func (ts *openTunnels) remove(t *tunnel) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	delete(ts.open, t)
}

func (ts *openTunnels) close() {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.closed = true
	for t := range ts.open {
		t.close()
	}
}
