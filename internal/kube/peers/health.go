package peers

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
)

// The kubelet reports a crashed pod after a second, and a lost node is only noticed after 40 seconds. As
// long as the EndpointSlices have its address, callers of functions at zero cannot connect. So every
// instance of weir keeps a connection to each other one. The leader removes those that do not respond; if it
// crashes itself, it is usually back before there is a new leader.
const (
	// dialTimeout allows for one lost packet.
	dialTimeout         = 2 * time.Second
	healthCheckInterval = 100 * time.Millisecond
)

// keepAlive ends a connection after 3 seconds without a response.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 2}

// CheckHealth checks the other instances until ctx is done.
func (p *Set) CheckHealth(ctx context.Context) {
	running := map[string]context.CancelFunc{} // by address
	for wait.Sleep(ctx, healthCheckInterval) == nil {
		current := map[string]bool{}
		for _, ip := range p.servingCandidates() {
			current[ip] = true
			if running[ip] == nil {
				ctx, cancel := context.WithCancel(ctx)
				running[ip] = cancel
				go p.checkInstance(ctx, ip)
			}
		}
		for ip, cancel := range running {
			if !current[ip] {
				cancel()
				delete(running, ip)
			}
		}
	}
}

// checkInstance asks an instance whether it is ready, and again when the connection ends.
func (p *Set) checkInstance(ctx context.Context, ip string) {
	defer p.setUnreachable(ip, false)
	for known := false; ctx.Err() == nil; { // known: it has been ready
		conn, err := p.probeReady(ctx, ip)
		known = known || err == nil
		if ctx.Err() == nil {
			p.setUnreachable(ip, err != nil && known)
		}
		if err != nil {
			_ = wait.Sleep(ctx, healthCheckInterval)
			continue
		}
		stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
		_, _ = conn.Read(make([]byte, 1)) // returns when the other instance closes the connection
		stop()
		_ = conn.Close()
	}
}

// probeReady returns an open connection to an instance that is ready.
func (p *Set) probeReady(ctx context.Context, ip string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout, KeepAliveConfig: keepAlive}
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(ip, strconv.Itoa(p.cfg.Port)))
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Now().Add(dialTimeout))
	_, err = fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: weir\r\n\r\n", contract.PeerReadyPath)
	if err == nil {
		var response *http.Response
		response, err = http.ReadResponse(bufio.NewReader(conn), nil)
		if err == nil && response.StatusCode != http.StatusNoContent {
			err = fmt.Errorf("%s: %s", ip, response.Status)
		}
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	_ = conn.SetDeadline(time.Time{})
	return conn, nil
}
