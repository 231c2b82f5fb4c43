package program

import (
	"net"
	"net/url"
	"strconv"

	"github.com/weir-run/weir/internal/base/function"
)

// LoopbackAddress is the address of all replicas. Only weir connects to them.
const LoopbackAddress = "127.0.0.1"

// Ports are the ports of a replica: those of fwatchdog and its metrics, and that of the handler.
type Ports struct{ Function, Metrics, Handler int }

// ServerPort is what is known about the port of a handler. The zero value is for handlers whose replicas do not collide.
type ServerPort struct {
	// Unknown is true until a replica of the server listens.
	Unknown bool
	// Fixed is the port on which every replica listens, or 0.
	Fixed int
	// Socket is the upstream_url of a Unix socket on which every replica listens, or "".
	Socket string
	// Collides is true if a second replica has failed because of another port.
	Collides bool
}

// AllowsOnlyOneReplica reports whether a second process could not listen.
func (s *ServerPort) AllowsOnlyOneReplica() bool { return s.Fixed != 0 || s.Collides }

// SameAddress reports whether both servers are known to listen at one address.
func (s *ServerPort) SameAddress(other *ServerPort) bool {
	samePort := s.Fixed != 0 && s.Fixed == other.Fixed
	sameSocket := s.Socket != "" && s.Socket == other.Socket
	return samePort || sameSocket
}

// ConflictsWith reports whether processes of two versions of a function may need the same port.
func (s *ServerPort) ConflictsWith(other *ServerPort) bool {
	if s.Fixed != 0 && other.Fixed != 0 {
		return s.Fixed == other.Fixed
	}
	bothMayBeFixed := s.mayBeFixed() && other.mayBeFixed()
	return s.Collides || bothMayBeFixed
}

func (s *ServerPort) mayBeFixed() bool { return s.AllowsOnlyOneReplica() || s.Unknown }

// LocalPortOfURL returns the port of a URL on this machine, or 0.
func LocalPortOfURL(text string) int {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" {
		return 0
	}
	if ip := net.ParseIP(u.Hostname()); u.Hostname() != "localhost" && !ip.IsLoopback() && !ip.IsUnspecified() {
		return 0
	}
	port, _ := strconv.Atoi(u.Port())
	return port
}

// checkOwnPorts reports each weir/listen whose port something else in the stack file needs. If a server had that port,
// weir would send its requests to itself.
func (r *Stack) checkOwnPorts() {
	users := map[int]string{}
	for _, d := range r.Functions {
		for _, port := range []int{d.UpstreamPort, LocalPortOfURL(d.Source.URL)} {
			users[port] = "the server of " + d.Ref.Name
		}
	}
	for _, d := range r.Functions {
		port := d.Spec.Listen.Port
		if port == 0 {
			continue
		}
		if user, isTaken := users[port]; isTaken {
			r.addError(d.Source.Position, "%s: %s has port %d, but so has %s: weir opens this port itself, so choose another one",
				d.Ref.Name, function.ListenAnnotation, port, user)
		}
		users[port] = "that of " + d.Ref.Name
	}
}
