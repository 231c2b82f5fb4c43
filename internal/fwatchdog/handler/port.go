package handler

import (
	"fmt"
	"net"
	"slices"
	"strconv"

	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/host/claim"
)

// handlerPorts are above the ephemeral range of Linux (32768 to 60999). Below it are the ports that programs have by
// default, and the handler may start such a program.
var handlerPorts = claim.NewPorts(62000, 65535, 1)

// portForHandler returns the value of PORT for the next start.
func (s *Supervisor) portForHandler() (uint16, error) {
	s.port.Release()
	s.port = claim.Port{}
	if s.cfg.OnlyPort != 0 {
		return s.cfg.OnlyPort, nil
	}
	given, err := strconv.ParseUint(settings.Environ(s.cfg.Environ)["PORT"], 10, 16)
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

// tryPort returns port if a server can listen there. For 0, the kernel chooses one.
func tryPort(port uint64) (uint16, error) {
	l, err := net.Listen("tcp", fmt.Sprint(":", port))
	if err != nil {
		return 0, err
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).AddrPort().Port(), nil
}
