package proxy

import "sync"

// CloseStreams closes the upgraded connections, and the event streams of Serve that use HTTP/1.1, so that a
// stopping server does not wait for them.
func (p *Proxy) CloseStreams() {
	p.streams.mu.Lock()
	defer p.streams.mu.Unlock()
	for s := range p.streams.open {
		s.close()
	}
}

// openStream is a *tunnel or an eventStream. Any goroutine may close it.
type openStream interface{ close() }

type eventStream struct{ upstream *conn }

func (s eventStream) close() { _ = s.upstream.Conn.Close() }

// openStreams are those that CloseStreams closes.
type openStreams struct {
	mu     sync.Mutex
	open   map[openStream]struct{}
	closed bool
}

// add registers s. It returns false after refuseTunnels.
func (o *openStreams) add(s openStream) (added bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return false
	}
	if o.open == nil {
		o.open = map[openStream]struct{}{}
	}
	o.open[s] = struct{}{}
	return true
}

func (o *openStreams) remove(s openStream) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.open, s)
}

func (o *openStreams) refuseTunnels() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
}
