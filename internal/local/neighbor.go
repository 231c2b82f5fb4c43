package local

import (
	"context"
	"fmt"

	"github.com/weir-run/weir/internal/host/portlock"
)

// fwatchdog keeps requests from a neighbor's server; see package claim. weir only saves it the attempt, and explains.

// checkAddressConflict returns an error if another replica has the address that is configured for r's server.
func (r *replica) checkAddressConflict() error {
	upstream := lookupSetting(r.def.environment, "http_upstream_url", "upstream_url")
	if port := r.workload.provider.cfg.Command.serverPort(); port != 0 {
		upstream = fmt.Sprint("http://localhost:", port)
	}
	if !r.def.server || upstream == "" || portVariable.MatchString(upstream) {
		return nil
	}
	if portlock.CheckAvailable(portlock.ResolveURL(context.Background(), upstream)) == nil {
		return nil
	}
	r.workload.provider.limitReplicasAfterPortConflict(r)
	return &exitError{status: "was not started", advice: r.addressConflictAdvice()}
}

// addressConflictAdvice is for a server whose address another replica has. Clients may see it, so it names no path.
func (r *replica) addressConflictAdvice() string {
	p := r.workload.provider
	p.mu.Lock()
	defer p.mu.Unlock()
	address := "address"
	if port := r.def.port.fixed; port != 0 {
		address = fmt.Sprint("port ", port)
	}
	for _, other := range p.started {
		if other.def.ref != r.def.ref && other.def.port.sameAddress(r.def.port) {
			return fmt.Sprintf("Its %s is in use by the function %s: let the server listen on $PORT, or give both the same weir/group, so that they take turns", address, other.def.ref.Name)
		}
	}
	return fmt.Sprintf("Its %s is in use by another program that a weir has started: stop that program, or let the server listen on $PORT", address)
}
