package activity

import (
	"slices"

	"github.com/weir-run/weir/internal/host/proctable"
)

// Knocks finds the clients that wait for processes which do not run.
type Knocks struct {
	kernel  lister
	sockets map[string]bool // the inodes of their listeners, and of the connections that they have accepted from others
	// accepted means that there are such connections, which cost more to look at.
	accepted bool
}

// WatchKnocks looks at the sockets that the processes have now.
func WatchKnocks(processes []proctable.Process) *Knocks {
	k, handler, own := &Knocks{sockets: map[string]bool{}}, proctable.OpenSockets(processes...), ownSockets()
	var ports []uint16
	for _, l := range handler.TCPListeners() {
		k.sockets[l.Inode], ports = !own.Has(l.Inode), append(ports, l.Address.Port())
	}
	all, _ := k.kernel.Read(true)
	for _, conn := range all {
		internal := func(c connection) bool {
			return c.Local == conn.Peer && c.Peer == conn.Local && handler.Has(c.Inode)
		}
		if (conn.Established || conn.Awaited) && handler.Has(conn.Inode) && slices.Contains(ports, conn.Local.Port()) && !slices.ContainsFunc(all, internal) {
			k.sockets[conn.Inode], k.accepted = true, true
		}
	}
	return k
}

// Port returns a port at which a client may wait, or 0.
func (k *Knocks) Port() (uint16, error) {
	if len(k.sockets) == 0 {
		return 0, nil
	}
	all, err := k.kernel.Read(k.accepted)
	for _, conn := range all {
		if conn.Awaited && k.sockets[conn.Inode] {
			return conn.Local.Port(), nil
		}
	}
	return 0, err
}
