package handler

import (
	"fmt"
	"net"
	"path/filepath"
	"runtime"
	"strconv"

	"github.com/weir-run/weir/internal/host/proctable"
)

// checkServerIsDescendant returns an error if the command only controls a server that runs elsewhere. Hibernation would free
// nothing of that server, whereas a stop does: the command passes SIGTERM on.
func (s *Supervisor) checkServerIsDescendant() error {
	if runtime.GOOS != "linux" { // hibernate.Start has the better reason
		return nil
	}
	if len(s.ownListeners()) > 0 {
		return nil
	}
	_, address := s.cfg.Proxy.Address()
	return fmt.Errorf("none of its processes listens at %s: the server runs outside of them, as with docker run", address)
}

// ownListeners returns the inodes of the handler's sockets at its address.
func (s *Supervisor) ownListeners() (inodes []string) {
	network, address := s.cfg.Proxy.Address()
	for _, l := range proctable.ListenersOfTree(s.launch.Pid(), s.cfg.OwnsProcess) {
		if listensAt(l, network, address) {
			inodes = append(inodes, l.Inode)
		}
	}
	return inodes
}

func listensAt(l proctable.Listener, network, address string) bool {
	if network != "unix" {
		_, port, _ := net.SplitHostPort(address)
		return port == strconv.Itoa(int(l.Address.Port()))
	}
	if target, err := filepath.EvalSymlinks(address); err == nil {
		address = target
	}
	return filepath.Base(l.Path) == filepath.Base(address) // the server may have used a relative path
}
