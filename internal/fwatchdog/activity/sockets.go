package activity

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/sockdiag"
)

// listenAddress is where a handler listens: a port, or the name of a Unix socket.
type listenAddress struct {
	port     uint16
	name     string
	datagram bool
}

func (d listenAddress) String() string {
	switch {
	case d.port == 0:
		return fmt.Sprintf("socket %q", d.name)
	case d.datagram:
		return fmt.Sprint("UDP port ", d.port)
	}
	return fmt.Sprint("port ", d.port)
}

// peerKind is who has the other end of a connection.
type peerKind int

const (
	peerClosed  peerKind = iota // the other end has been closed
	peerHandler                 // the handler
	peerWatchdog
	peerExternal
	peerSameUser // it has the user of a process of the handler whose descriptors are hidden, so it may be either
)

// socket is a listener or a datagram socket of the handler, or its end of a connection to a listener.
type socket struct {
	listenAddress
	inode    uint32 // 0 until it is accepted
	arrivals int    // while the handler does not run, this grows with each connection or message
	full     bool   // the listener's queue has reached its backlog
}

type connection struct {
	socket
	id       uint64 // unique among those of its listener
	from     peerKind
	fromPort uint16 // 0 for a Unix socket
	segments uint32 // with data, in both directions; 0 for a Unix socket
	// asked means that the other end has sent data, and spoken that either has. Both are true for Unix sockets, which do not tell.
	asked, spoken bool
	unanswered    bool // the handler is known to have the next turn
	recent        bool // the other end has connected or sent data within assumedReplyTimeout
	remote        bool // it has another address, so it is not the handler
}

// isClient is the definition of a client, for staying awake and for waking. A connection on which nobody has
// said anything is only a check of the port, or a browser's spare one.
func (c connection) isClient() bool { return c.from == peerExternal && (c.spoken || c.inode == 0) }

// assumedReplyTimeout is how long the other end is assumed to wait for a reply where the kernel cannot tell.
const assumedReplyTimeout = time.Second

// sockets is one look at a handler's sockets.
type sockets struct {
	handler, own *proctable.Sockets
	others       func() *proctable.Sockets // of all processes but the handler's; needed only if its descriptors are hidden
	addresses    *KnownListeners
	listeners    []socket
	connections  []connection
	mailboxes    []socket // where clients send datagrams
}

func socketsOf(processes []proctable.Process, addresses *KnownListeners) *sockets {
	return &sockets{
		addresses: addresses,
		handler:   proctable.SocketsOf(processes...),
		own:       proctable.SocketsOf(proctable.Process{PID: os.Getpid()}),
		others: sync.OnceValue(func() *proctable.Sockets {
			others := proctable.Select(func(pid int) bool { return !proctable.Contains(processes, pid) })
			return proctable.SocketsOf(others...)
		}),
	}
}

// read replaces the sockets. Without the modules unix_diag and udp_diag, it finds only those of TCP.
func (s *sockets) read(kernel *sockdiag.Client, onlyListeners bool) error {
	s.listeners, s.connections, s.mailboxes = nil, nil, nil
	err := s.readTCP(kernel, onlyListeners)
	s.readUnix(kernel, onlyListeners)
	if !onlyListeners {
		s.readUDP(kernel)
		s.addresses.update(s)
	}
	return err
}

func formatUint32(n uint32) string { return strconv.FormatUint(uint64(n), 10) }

// belongsToHandler leaves out what the handler has only inherited. A process with hidden descriptors may have any socket
// that no other program is seen to have, if the socket belongs to the present or the first user of that process.
func (s *sockets) belongsToHandler(inode, user uint32) bool {
	switch {
	case s.own.Has(formatUint32(inode)):
		return false
	case s.handler.Has(formatUint32(inode)):
		return true
	case s.handler.HasHiddenDescriptors(formatUint32(user)), s.handler.HasAnyHiddenDescriptors() && int(user) == os.Geteuid():
		return !s.others().Has(formatUint32(inode))
	}
	return false
}

func (s *sockets) peerKindOf(inode, user uint32) peerKind {
	switch {
	case inode == 0:
		return peerClosed
	case s.own.Has(formatUint32(inode)):
		return peerWatchdog
	case s.handler.Has(formatUint32(inode)):
		return peerHandler
	case s.handler.HasHiddenDescriptors(formatUint32(user)) && int(user) != os.Geteuid():
		return peerSameUser
	}
	return peerExternal
}

// readTCP expects no listeners in s.
func (s *sockets) readTCP(kernel *sockdiag.Client, onlyListeners bool) error {
	var addresses []netip.AddrPort // of the listeners
	listenerAt := func(to netip.AddrPort) int {
		return slices.IndexFunc(addresses, func(a netip.AddrPort) bool {
			return a == to || a.Port() == to.Port() && a.Addr().IsUnspecified()
		})
	}
	var incoming []sockdiag.TCPSocket
	callers := map[[2]netip.AddrPort]peerKind{}
	err := kernel.EachTCP(onlyListeners, func(t *sockdiag.TCPSocket) {
		switch {
		case t.State == sockdiag.StateListen && s.belongsToHandler(t.Inode, t.User):
			addresses = append(addresses, t.Local)
			s.listeners = append(s.listeners, newListenerSocket(listenAddress{port: t.Local.Port()}, t.Inode, t.Unread, t.Unacked))
		case t.Peer.Port() == 0:
		case listenerAt(t.Local) >= 0, s.addresses.known[listenAddress{port: t.Local.Port()}] && s.peerKindOf(t.Inode, t.User) == peerHandler:
			incoming = append(incoming, *t)
		case listenerAt(t.Peer) >= 0, s.addresses.known[listenAddress{port: t.Peer.Port()}]:
			callers[[2]netip.AddrPort{t.Local, t.Peer}] = s.peerKindOf(t.Inode, t.User)
		}
	})
	for _, t := range incoming {
		c := tcpConnection(&t)
		caller, local := callers[[2]netip.AddrPort{t.Peer, t.Local}]
		switch {
		case t.State != sockdiag.StateEstablished && t.State != sockdiag.StateCloseWait && caller != peerHandler && caller != peerSameUser: // the handler has closed it
		case local:
			c.from = caller
		case t.State == sockdiag.StateEstablished, c.recent && c.remote: // it may have closed only its half
			c.from = peerExternal
		}
		s.connections = append(s.connections, c)
		if c.inode == 0 && c.from == peerClosed && !c.spoken && !c.remote {
			s.excludeTCPHealthCheck(listenerAt(t.Local))
		}
	}
	return err
}

func newListenerSocket(at listenAddress, inode, queued, backlog uint32) socket {
	return socket{listenAddress: at, inode: inode, arrivals: int(queued), full: queued >= backlog}
}

// excludeTCPHealthCheck takes a check of the port out of the arrivals of a listener, unless checks are about to lock clients out.
func (s *sockets) excludeTCPHealthCheck(listener int) {
	if l := &s.listeners[listener]; !l.full {
		l.arrivals--
	}
}

func tcpConnection(t *sockdiag.TCPSocket) connection {
	return connection{
		socket:     socket{listenAddress: listenAddress{port: t.Local.Port()}, inode: t.Inode, arrivals: int(t.DataIn)},
		id:         t.Cookie,
		fromPort:   t.Peer.Port(),
		segments:   t.DataIn + t.DataOut,
		asked:      t.DataIn > 0,
		spoken:     t.DataIn > 0 || t.DataOut > 0,
		unanswered: t.DataOut == 0 || t.SinceIn < t.SinceOut,
		recent:     t.SinceIn < assumedReplyTimeout,
		remote:     t.Peer.Addr() != t.Local.Addr() && !t.Peer.Addr().IsLoopback(),
	}
}

func (s *sockets) readUnix(kernel *sockdiag.Client, onlyListeners bool) {
	var named []sockdiag.UnixSocket
	users := map[uint32]uint32{}
	listening := map[string]bool{}
	_ = kernel.EachUnix(onlyListeners, func(u sockdiag.UnixSocket) {
		users[u.Inode] = u.User
		switch {
		case u.Name == "":
		case u.Datagram && u.Peer == 0:
			s.addDatagramSocket(listenAddress{name: u.Name, datagram: true}, u.Inode, u.Unread)
		case u.State != sockdiag.StateClose && s.belongsToHandler(u.Inode, u.User):
			named = append(named, u)
			listening[u.Name] = listening[u.Name] || u.State == sockdiag.StateListen
		}
	})
	add := func(end socket, peer uint32) {
		from := s.peerKindOf(peer, users[peer])
		if from == peerSameUser && s.others().HasHiddenDescriptors(formatUint32(users[peer])) { // the kernel does not tell whether it talks
			from = peerExternal
		}
		s.connections = append(s.connections, connection{
			socket: end, id: uint64(peer), from: from,
			asked: true, spoken: true, unanswered: end.inode == 0 || end.arrivals > 0,
		})
	}
	for _, u := range named {
		at := listenAddress{name: u.Name}
		if u.State == sockdiag.StateListen {
			s.listeners = append(s.listeners, newListenerSocket(at, u.Inode, uint32(len(u.Queue)), u.Backlog))
		} else if listening[u.Name] || s.addresses.known[at] {
			add(socket{listenAddress: at, inode: u.Inode, arrivals: int(u.Unread)}, u.Peer)
		}
		for _, peer := range u.Queue {
			add(socket{listenAddress: at}, peer)
		}
	}
}
