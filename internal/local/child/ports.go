package child

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/host/portlock"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/local/restart"
)

// replicaPorts are below the ephemeral range of Linux (32768 to 60999).
var replicaPorts = portlock.NewPortPool(10000, 29999, 3)

// reservePorts chooses ports that no other replica on this machine gets before the call of release.
func (p *Process) reservePorts() (release func(), err error) {
	first, err := replicaPorts.Reserve()
	p.ports = program.Ports{Function: first.Number, Metrics: first.Number + 1, Handler: cmp.Or(p.command.FixedPort(), first.Number+2)}
	return first.Release, err
}

// PortInUse reports whether a program listens on a port at a loopback address. It tries to listen, so that
// the program gets no connection.
func PortInUse(port int) bool {
	return slices.ContainsFunc([]string{program.LoopbackAddress, "::1"}, func(host string) bool {
		l, err := net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port)))
		if err == nil {
			_ = l.Close()
		}
		return errors.Is(err, syscall.EADDRINUSE)
	})
}

// upstreamPortInUseDelay is how long a replica gets no requests if another program listens at its upstream_url.
// A handler that needs the port exits by then. One that does not is meant to use that program.
const upstreamPortInUseDelay = 5 * time.Second

// checkAddress keeps requests from another program that listens at the server's fixed address. It returns how long the replica must
// get no requests, or why it must not start. fwatchdog would refuse the address of another replica too; this saves it the attempt.
func (p *Process) checkAddress() (delay time.Duration, refusal *Exit) {
	upstream := p.def.UpstreamURL()
	if port := p.command.FixedPort(); port != 0 {
		upstream = fmt.Sprint("http://localhost:", port)
	}
	if !p.def.Server || upstream == "" {
		return 0, nil
	}
	refusal = &Exit{Stage: restart.Starting, Status: "was not started"}
	if !program.NamesPortVariable(upstream) && portlock.CheckAvailable(portlock.ResolveURL(context.Background(), upstream)) != nil {
		refusal.AddressTaken = true
		refusal.MayConflict = true
		return 0, refusal
	}
	port := program.LocalPortOfURL(upstream)
	if port == 0 || !PortInUse(port) {
		return 0, nil
	}
	if p.command != nil {
		refusal.Advice = p.portAdvice(0)
		return 0, refusal
	}
	p.warn("PortInUse", "another program listens on port %d of upstream_url; it gets the requests if the handler still runs in %s", port, upstreamPortInUseDelay)
	return upstreamPortInUseDelay, nil
}
