package kube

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
	// monitorDialTimeout allows for one lost packet.
	monitorDialTimeout = 2 * time.Second
	monitorInterval    = 100 * time.Millisecond
)

// monitorKeepAlive ends a connection after 3 seconds without a response.
var monitorKeepAlive = net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 2}

// monitor checks the other instances until ctx is done.
func (s *services) monitor(ctx context.Context) {
	running := map[string]context.CancelFunc{} // by address
	for wait.For(ctx, monitorInterval) == nil {
		current := map[string]bool{}
		for _, ip := range s.peers.candidates() {
			current[ip] = true
			if running[ip] == nil {
				ctx, cancel := context.WithCancel(ctx)
				running[ip] = cancel
				go s.monitorInstance(ctx, ip)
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

// monitorInstance asks an instance whether it is ready, and again when the connection ends.
func (s *services) monitorInstance(ctx context.Context, ip string) {
	defer s.peers.setUnreachable(ip, false)
	for known := false; ctx.Err() == nil; { // known: it has been ready
		conn, err := s.askReady(ctx, ip)
		known = known || err == nil
		if ctx.Err() == nil {
			s.peers.setUnreachable(ip, err != nil && known)
		}
		if err != nil {
			_ = wait.For(ctx, monitorInterval)
			continue
		}
		stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
		_, _ = conn.Read(make([]byte, 1)) // returns when the other instance closes the connection
		stop()
		_ = conn.Close()
	}
}

// askReady returns an open connection to an instance that is ready.
func (s *services) askReady(ctx context.Context, ip string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: monitorDialTimeout, KeepAliveConfig: monitorKeepAlive}
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(ip, strconv.Itoa(s.peers.cfg.PeerPort)))
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Now().Add(monitorDialTimeout))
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
