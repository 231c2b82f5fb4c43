package proxy

import (
	"slices"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/http/socket"
)

// maxIdleConnsSearched is how many idle connections a request considers.
const maxIdleConnsSearched = 64

// idleConnPool contains the idle connections. The most recently used one is taken first, so
// that connections that were only needed for a burst expire.
type idleConnPool struct {
	proxy *Proxy // for IdleTimeout and MaxIdle

	mu          sync.Mutex
	idle        []*conn // the oldest first
	timerActive bool
	closed      bool
	timer       *time.Timer
}

// get returns a connection that has been idle for less than maxIdle, or nil. If check is true, it
// skips connections that the upstream has closed. It prefers one at place, and takes only those whose route has that value of outside.
func (p *idleConnPool) get(now time.Time, maxIdle time.Duration, check bool, place socket.LoopAffinity, outside bool) *conn {
	isUsable := func(c *conn) bool {
		mayBeClosing := p.proxy.server.unsteady.Load() && now.Sub(c.idleSince) < closeDetectionDelay
		return c.outside == outside && !mayBeClosing
	}
	for {
		p.mu.Lock()
		last := len(p.idle) - 1
		for last >= 0 && !isUsable(p.idle[last]) {
			last--
		}
		if last < 0 {
			p.mu.Unlock()
			return nil
		}
		for i := last; i >= 0 && last-i < maxIdleConnsSearched; i-- {
			if p.idle[i].place == place && p.idle[i].outside == outside {
				if i < last && now.Sub(p.idle[i].idleSince) < maxIdle {
					last = i
				}
				break
			}
		}
		c := p.idle[last]
		p.idle = slices.Delete(p.idle, last, last+1)
		p.mu.Unlock()
		// If an idle connection is readable, the upstream has closed it or has sent
		// data that does not belong to a request.
		old := now.Sub(c.idleSince) >= maxIdle
		if (check || old) && c.Readable() {
			p.proxy.server.invalidateIdentity()
		} else if !old {
			return c
		}
		c.Close()
		if p.proxy.server.hasLongKeepAlive() {
			return nil // a new connection replaces c, and other requests can use the rest
		}
	}
}

func (p *idleConnPool) put(c *conn, now time.Time) {
	c.idleSince, c.place = now, c.Affinity()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || c.moved != p.proxy.moved.Load() || p.proxy.MaxIdle > 0 && len(p.idle) >= p.proxy.MaxIdle {
		c.Close()
		return
	}
	p.idle = append(p.idle, c)
	if seen := &p.proxy.server.lastSeen; seen.Load() != nil {
		seen.Store(nil)
	}
	if p.timerActive {
		return
	}
	p.timerActive = true
	if p.timer == nil {
		p.timer = time.AfterFunc(p.idleTimeout(), p.closeExpired)
	} else {
		p.timer.Reset(p.idleTimeout())
	}
}

func (p *idleConnPool) idleTimeout() time.Duration {
	if p.proxy.IdleTimeout > 0 {
		return p.proxy.IdleTimeout
	}
	if p.proxy.server.hasLongKeepAlive() {
		return longKeepAliveIdleTimeout
	}
	return defaultIdleTimeout
}

func (p *idleConnPool) isClosed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closed
}

// closeExpired closes connections that have been idle for too long. It is called by the
// timer, which is active while there are idle connections.
func (p *idleConnPool) closeExpired() {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	n := 0
	for n < len(p.idle) && now.Sub(p.idle[n].idleSince) >= p.idleTimeout() {
		p.idle[n].Close()
		n++
	}
	p.idle = append(p.idle[:0], p.idle[n:]...)
	clear(p.idle[len(p.idle):cap(p.idle)])
	p.timerActive = len(p.idle) > 0
	if n > 0 && !p.timerActive {
		p.proxy.server.invalidateIdentity()
	}
	if p.timerActive {
		p.timer.Reset(p.idleTimeout() - now.Sub(p.idle[0].idleSince))
	}
}

// closeOneOf closes the oldest connection whose route has that value of outside, if there is one.
func (p *idleConnPool) closeOneOf(outside bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.IndexFunc(p.idle, func(c *conn) bool { return c.outside == outside }); i >= 0 {
		p.idle[i].Close()
		p.idle = slices.Delete(p.idle, i, i+1)
	}
}

func (p *idleConnPool) closeIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.idle {
		c.Close()
	}
	p.idle = nil
}

func (p *idleConnPool) close() {
	p.closeIdle()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	if p.timer != nil {
		p.timer.Stop()
	}
}
