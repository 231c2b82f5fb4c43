package server

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"
)

// listenForProgress opens a port for progress reports, unless the gateway listens on one address that others can reach.
//
// A handler may run in a container or on another machine, and weir cannot tell. There, the gateway's address on loopback
// often leads to the function itself, which would take each report for a job. A random port leads nowhere.
func (w *Server) listenForProgress() error {
	if w.async == nil || !dialAddress(w.listener).Addr().IsLoopback() {
		return nil
	}
	// If the gateway listens on all addresses, so does this port: a handler in a container may replace the URL's host.
	ip := w.listener.Addr().(*net.TCPAddr).AddrPort().Addr()
	l, err := ListenTCP(netip.AddrPortFrom(ip, 0).String())
	if err != nil {
		return fmt.Errorf("open a port for progress reports: %w", err)
	}
	w.progressListener, w.closers = l, append(w.closers, func() { _ = l.Close() })
	return nil
}

// progressURL is queue.Config.OwnURL. In a cluster, the URL has the pod's address, because the Service may lead to any instance.
func (w *Server) progressURL() string {
	if w.cluster != nil {
		if ip := w.cluster.OwnIP(); ip != "" {
			return "http://" + net.JoinHostPort(ip, strconv.Itoa(int(dialAddress(w.listener).Port())))
		}
	}
	if w.progressListener != nil {
		return listenerURL(w.progressListener)
	}
	return w.GatewayURL()
}
