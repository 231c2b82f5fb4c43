package local

import (
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// ports are the ports of a replica: those of fwatchdog and its metrics, and that of the handler.
type ports struct{ function, metrics, handler int }

// The ports are below the ephemeral range of Linux (32768 to 60999), so that outgoing connections
// of the gateway do not use them.
const (
	lowestPort  = 10000
	highestPort = 29999
)

var errPorts = errors.New("no free ports from " + strconv.Itoa(lowestPort) + " to " + strconv.Itoa(highestPort))

// portPool assigns free ports to replicas. Another program may still use a port before the replica
// does.
type portPool struct {
	mu    sync.Mutex
	taken map[int]bool
	next  int
}

func newPortPool() *portPool {
	// The first port is random, so that two instances of weir rarely try the same ones.
	return &portPool{taken: map[int]bool{}, next: lowestPort + rand.IntN(highestPort-lowestPort+1)}
}

func (p *portPool) take() (ports, error) {
	taken := ports{p.takeOne(), p.takeOne(), p.takeOne()}
	if min(taken.function, taken.metrics, taken.handler) == 0 {
		p.release(taken)
		return ports{}, errPorts
	}
	return taken, nil
}

func (p *portPool) release(ports ports) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.taken, ports.function)
	delete(p.taken, ports.metrics)
	delete(p.taken, ports.handler)
}

// takeOne returns 0 if no port is free.
func (p *portPool) takeOne() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	for range highestPort - lowestPort + 1 {
		port := p.next
		if p.next++; p.next > highestPort {
			p.next = lowestPort
		}
		if p.taken[port] {
			continue
		}
		l, err := net.Listen("tcp", ":"+strconv.Itoa(port))
		if err != nil {
			continue
		}
		_ = l.Close()
		p.taken[port] = true
		return port
	}
	return 0
}
