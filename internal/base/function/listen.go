package function

import (
	"net/netip"
	"strconv"
)

// ListenAnnotation gives a function on one machine a port of its own.
const ListenAnnotation = weirPrefix + "listen"

// OwnAddress is where weir serves only one function, at all paths.
type OwnAddress struct {
	// Host is an IP address, or "" for that of weir's own port.
	Host string
	// Port is 0 if the function has no address of its own.
	Port int
}

func (p *parser) readListen(v rawValue) (expected string) {
	if p.src.Kind != KindProcess && p.src.Kind != KindURL {
		return "no port of its own, which is for a stack file on one machine: in a cluster, use weir/service"
	}
	if port, err := strconv.ParseUint(v.text, 10, 16); err == nil && port > 0 {
		p.Listen = OwnAddress{Port: int(port)}
		return ""
	}
	address, err := netip.ParseAddrPort(v.text)
	if err != nil || address.Port() == 0 {
		return "a port such as 4873, or an IP address with a port, such as 0.0.0.0:4873"
	}
	p.Listen = OwnAddress{Host: address.Addr().String(), Port: int(address.Port())}
	return ""
}
