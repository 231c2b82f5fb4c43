package httpserver

import (
	"net/http"
	"sync"
	"time"
)

// TCP delivers the end of a connection after all data. So a client that leaves in the middle of a long body goes unnoticed
// while nobody reads that. But its kernel answers any data with a reset. Every response begins with the same nine bytes,
// so these can be sent early, one at a time. A client that stays gets exactly the bytes that it would have got anyway, which
// an interim response could not promise: some clients take an unexpected one for an error.

const (
	// firstClientProbeDelay spares short waits. Each further probe doubles the wait, so the last one is after 512 s.
	firstClientProbeDelay = 2 * time.Second
	// minBlockingBodySize is well below what the kernel receives before it makes a client wait.
	minBlockingBodySize = 16 << 10
)

// clientProbe belongs to one call of ProbeClient.
type clientProbe struct {
	mu    sync.Mutex
	w     *response // nil once stopped
	timer *time.Timer
	age   time.Duration // at the next probe
}

// ProbeClient lets the context of the request that w responds to end if its client leaves during a long body.
// Until stop is called, the body must not be read, and w must not be used. The connection must not be hijacked afterwards.
// If w does not come from a Server, or uses HTTP/2, ProbeClient does nothing.
func ProbeClient(w http.ResponseWriter) (stop func()) {
	r := unwrapResponse(w)
	if r == nil || r.body == nil || r.body.err != nil {
		return func() {}
	}
	p := &clientProbe{w: r, age: firstClientProbeDelay}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = time.AfterFunc(p.age, p.send)
	return p.stop
}

func (p *clientProbe) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.w = nil
	p.timer.Stop()
}

func (p *clientProbe) send() {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.w
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	rest := w.appendProtocol(nil)[w.sentEarly:]
	if len(rest) == 0 {
		return
	}
	if w.body.mayBlockClient() {
		w.recordWriteError(w.conn.write([][]byte{rest[:1]}, w.next, nil))
		w.sentEarly++
	}
	p.timer.Reset(p.age)
	p.age *= 2
}

// mayBlockClient reports whether the kernel holds much of the body, and may lack the room for the rest.
func (b *body) mayBlockClient() bool {
	received := 0
	_ = b.conn.socket.Raw.Control(func(fd uintptr) { received = bytesToRead(fd) })
	isComplete := b.chunks == nil && int64(received+len(b.conn.input)) >= b.left
	return received >= minBlockingBodySize && !isComplete
}
