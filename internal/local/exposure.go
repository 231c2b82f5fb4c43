package local

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/host/proctable"
)

// weir/keys protects nothing if the server's own port is open to the network. weir stops such a server as soon as it listens,
// gets its keys, or is seen to have restarted itself on another address. It starts no other process in its place until the next reload, because each would open the port again.
// Only the port that gets the requests counts: others, such as one for SSH, may be meant to be open.

const exposureCheckInterval = 2 * time.Second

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

// stopIfExposed stops the process if its function has keys, and its server listens on the network. The caller holds mu.
func (s *watchdogSession) stopIfExposed() {
	if !s.needsKey() || s.serverPort == 0 || s.exposure != "" {
		return
	}
	address, isExposed := networkListener(s.process.Pid, uint16(s.serverPort))
	if !isExposed {
		return
	}
	s.exposure = fmt.Sprintf("the server listens on %s, where other machines would reach it without a key, so weir has stopped it. "+
		"Let it listen on 127.0.0.1 only; most servers have an option such as --host 127.0.0.1 or --bind 127.0.0.1", address)
	s.r.workload.provider.setPorts(s.r, nil)
	s.send(contract.ControlMessage{Kind: contract.ControlStop})
}

// checkExposure calls stopIfExposed, and returns when to do so again. That is nil for a function without keys.
func (s *watchdogSession) checkExposure() (again <-chan time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.needsKey() {
		return nil
	}
	s.stopIfExposed()
	return time.After(exposureCheckInterval)
}

func (s *watchdogSession) needsKey() bool {
	p := s.r.workload.provider
	p.mu.Lock()
	defer p.mu.Unlock()
	return s.r.def.server && s.r.workload.def.spec.Access.NeedsKey
}

// awaitReloadAfterExposure reports why the process was stopped, and returns true when another may start.
func (r *replica) awaitReloadAfterExposure(exposure string) (mayStart bool) {
	p := r.workload.provider
	p.Event(r.def.ref, function.Event{Warning: true, Reason: "OpenWithoutKey", Message: r.name + ": " + exposure})
	p.failTrial(r, function.FailedVersion{Cause: "it is open without a key", Details: r.name + ": " + exposure, Remedy: "Correct or undo the change."})
	p.setExited(r, exposure, exposure, &function.ProcessExit{Summary: exposure})
	select {
	case <-r.reloaded:
		return true
	case <-r.stop:
		return false
	}
}
