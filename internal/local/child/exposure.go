package child

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/proctable"
)

// weir/keys protects nothing if the server's own port is open to the network. weir stops such a server as soon as it listens,
// gets its keys, or is seen to have restarted itself on another address.
// Only the port that gets the requests counts: others, such as one for SSH, may be meant to be open.

const exposureCheckInterval = 2 * time.Second

type exposure struct {
	cause     string           // why weir has stopped the process, or ""
	nextCheck <-chan time.Time // nil for a function without keys
}

// networkListener returns an address other than loopback at which the server with that process listens on port.
func networkListener(pid int, port uint16) (netip.AddrPort, bool) {
	open := slices.DeleteFunc(proctable.TCPListeners(port), func(l proctable.Listener) bool { return l.Address.Addr().Unmap().IsLoopback() })
	if len(open) == 0 { // saves reading the processes
		return netip.AddrPort{}, false
	}
	// A listener on all addresses is the server's whoever has it, such as the proxy of a container engine.
	onAll := slices.DeleteFunc(open, func(l proctable.Listener) bool { return !l.Address.Addr().IsUnspecified() })
	for _, l := range slices.Concat(onAll, proctable.ListenersOfTree(pid, false)) {
		if l.Address.Port() == port && !l.Address.Addr().Unmap().IsLoopback() {
			return l.Address, true
		}
	}
	return netip.AddrPort{}, false
}

// checkExposure stops the process if its function has keys, and its server listens on the network.
func (p *Process) checkExposure() {
	p.exposure.nextCheck = nil
	if !p.def.Server || !p.labels().Access.NeedsKey || p.exposure.cause != "" || p.state >= stateStopping {
		return
	}
	p.exposure.nextCheck = time.After(exposureCheckInterval)
	if p.reports.serverPort == 0 {
		return
	}
	address, isExposed := networkListener(p.watchdog.Pid, uint16(p.reports.serverPort))
	if !isExposed {
		return
	}
	p.exposure.cause = fmt.Sprintf("the server listens on %s, where other machines would reach it without a key, so weir has stopped it. "+
		"Let it listen on 127.0.0.1 only; most servers have an option such as --host 127.0.0.1 or --bind 127.0.0.1", address)
	p.spec.Notify(Unreachable{})
	p.watchdog.send(contract.ControlMessage{Kind: contract.ControlStop})
}
