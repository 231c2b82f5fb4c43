package handler

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/fwatchdog/portfinder"
	"github.com/weir-run/weir/internal/host/portlock"
	"github.com/weir-run/weir/internal/host/proctable"
)

// handlerPorts are above the ephemeral range of Linux (32768 to 60999). Below it are the ports that programs have by
// default, and the handler may start such a program.
var handlerPorts = portlock.NewPortPool(62000, 65535, 1)

// preparePortFinder sets l.finder, and returns the handler's PORT and its environment. Call it before the handler starts.
func (s *Supervisor) preparePortFinder(l *launchedProcess) (port uint16, environ []string, err error) {
	port, err = s.portForHandler()
	if err != nil {
		return 0, nil, fmt.Errorf("free port for the handler: %w", err)
	}
	scanner := proctable.NewListenerScanner(port)
	l.finder = portfinder.New(portfinder.Config{
		Command: s.cfg.Command, Environ: s.cfg.Environ, Port: port, Only: s.cfg.OnlyPort != 0,
		Last: s.history.ports, LongestStart: s.history.longest, Dials: &s.cfg.Proxy.Dials,
		Listeners: func() []netip.AddrPort { return scanner.Scan(l.Pid(), s.cfg.OwnsProcess) },
		Lineages:  func() map[uint16][]int { return proctable.AncestorsByPort(l.Pid(), s.cfg.OwnsProcess) },
		Use: func(address netip.AddrPort, listeners []netip.AddrPort) {
			s.outside.setListeners(listeners)
			s.cfg.Proxy.SetAddress(address.String())
		},
		OnChosen:    func(address netip.AddrPort, others string) { s.cfg.OnEvent(PortChosen{address, others}) },
		OnAmbiguous: func(rivals []netip.AddrPort) { s.cfg.OnEvent(PortAmbiguous{rivals}) },
	})
	s.finder.Store(l.finder)
	environ = slices.DeleteFunc(slices.Clone(s.cfg.Environ), func(v string) bool { return strings.HasPrefix(v, "PORT=") })
	return port, append(environ, "PORT="+strconv.Itoa(int(port))), nil
}

// frontProxyBypassAddress is Proxy.Divert.
func (s *Supervisor) frontProxyBypassAddress(w http.ResponseWriter, r *http.Request) string {
	if f := s.finder.Load(); f != nil {
		return f.BypassAddress(w, r, s.ownPorts)
	}
	return ""
}

// portForHandler returns the value of PORT for the next start.
func (s *Supervisor) portForHandler() (uint16, error) {
	s.port.Release()
	s.port = portlock.Port{}
	if s.cfg.OnlyPort != 0 {
		return s.cfg.OnlyPort, nil
	}
	given, err := strconv.ParseUint(settings.ParseEnviron(s.cfg.Environ)["PORT"], 10, 16)
	if err == nil && given != 0 && !slices.Contains(s.ownPorts, int(given)) {
		if port, err := tryPort(given); err == nil {
			return port, nil
		}
	}
	s.port, err = handlerPorts.Reserve()
	if err != nil {
		return tryPort(0) // a security policy may allow only ephemeral ports
	}
	return uint16(s.port.Number), nil
}

// namedPortAddress returns an address at which the handler listens on the port of Config.Named, such as ::1 or that of the container, and its
// listeners. Until one is seen, it is Config.Named: the listener may be hidden, or belong to a process that the command only controls.
func (s *Supervisor) namedPortAddress() (_ netip.AddrPort, listeners []netip.AddrPort) {
	found := slices.DeleteFunc(s.launch.scanner.Scan(s.launch.Pid(), s.cfg.OwnsProcess), func(a netip.AddrPort) bool { return a.Port() != s.cfg.Named.Port() })
	if len(found) == 0 {
		return s.cfg.Named, nil
	}
	if slices.Contains(found, s.cfg.Named) {
		return s.cfg.Named, found
	}
	return portfinder.ConnectAddress(slices.MinFunc(found, netip.AddrPort.Compare)), found
}

// settleNamedPortAddress is called when the handler has accepted a connection. It scans again, because the port may have opened
// only after the last scan.
func (s *Supervisor) settleNamedPortAddress() {
	chosen, listeners := s.namedPortAddress()
	s.outside.setListeners(listeners)
	if _, address := s.cfg.Proxy.Address(); address != chosen.String() {
		s.cfg.Proxy.SetAddress(chosen.String())
	}
}

// tryPort returns port if a server can listen there. For 0, the kernel chooses one.
func tryPort(port uint64) (freePort uint16, _ error) {
	l, err := net.Listen("tcp", fmt.Sprint(":", port))
	if err != nil {
		return 0, err
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).AddrPort().Port(), nil
}
