package portfinder

import (
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/sockdiag"
	"github.com/weir-run/weir/internal/http/httpserver"
)

// frontProxy is a proxy on FrontProxyPort that was chosen although the application listens on PORT. The proxy may forward
// requests to fwatchdog's own port. These go to the application, or they would run in a circle.
type frontProxy struct {
	pid         int
	application string
	// others has the inodes of recent clients that are not the proxy, which spares their next requests the look at /proc.
	others [64]atomic.Uint32
}

// newFrontProxy returns nil if chosen is not a proxy before application, which may be nil.
func newFrontProxy(chosen, application *port) *frontProxy {
	if application == nil || len(chosen.lineage) == 0 || !chosen.isProxyFor(application) {
		return nil
	}
	return &frontProxy{pid: chosen.lineage[0], application: application.address.String()}
}

// BypassAddress returns the application's address if the front proxy has sent r to the first of ownPorts, and otherwise "".
func (f *Finder) BypassAddress(w http.ResponseWriter, r *http.Request, ownPorts []int) string {
	front := f.front.Load()
	if front == nil {
		return ""
	}
	client, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return ""
	}
	// A local connection usually has the same address at both ends.
	inode, user, err := sockdiag.SocketAt(client, netip.AddrPortFrom(client.Addr(), uint16(ownPorts[0])))
	other := &front.others[int(inode)%len(front.others)]
	if err != nil || other.Load() == inode {
		return ""
	}
	httpserver.MarkBlocking(w)
	// The proxy's workers share its listener, unlike other programs that a script has started before its exec.
	listeners := proctable.TCPListeners(FrontProxyPort)
	workers := slices.DeleteFunc(proctable.Tree(front.pid), func(p proctable.Process) bool { return !p.Listens(listeners) })
	// Workers that have changed their user hide their descriptors, so that only the user tells.
	if open := proctable.SocketsOf(workers...); open.Has(strconv.Itoa(int(inode))) || open.HasHiddenDescriptors(strconv.Itoa(int(user))) {
		return front.application
	}
	other.Store(inode)
	return ""
}
