package local

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// Two processes of a server with a fixed port cannot run at the same time, so its maximum is one replica.
// Whether the port is fixed shows when the first replica listens; until then the others wait.

// serverPort is what is known about the port of a handler. Definitions that start the same process
// share it. The Provider's mu protects it. The zero value is for handlers whose replicas do not collide.
type serverPort struct {
	// unknown is true until a replica of the server listens.
	unknown bool
	// fixed is the port on which every replica listens, or 0.
	fixed int
	// socket is the upstream_url of a Unix socket on which every replica listens, or "".
	socket string
	// collides is true if a second replica has failed because of another port.
	collides bool
}

func (s *serverPort) allowsOnlyOneReplica() bool { return s.fixed != 0 || s.collides }

func (s *serverPort) sameAddress(other *serverPort) bool {
	return s.fixed != 0 && s.fixed == other.fixed || s.socket != "" && s.socket == other.socket
}

// conflictsWith reports whether processes of two versions of a function may need the same port.
func (s *serverPort) conflictsWith(other *serverPort) bool {
	if s.fixed != 0 && other.fixed != 0 {
		return s.fixed == other.fixed
	}
	return s.collides || (s.allowsOnlyOneReplica() || s.unknown) && (other.allowsOnlyOneReplica() || other.unknown)
}

// localPortOfURL returns the port of a URL on this machine, or 0.
func localPortOfURL(text string) int {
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

// PortInUse reports whether a program listens on a port at a loopback address. It tries to listen, so that
// the program gets no connection.
func PortInUse(port int) bool {
	return slices.ContainsFunc([]string{loopbackAddress, "::1"}, func(host string) bool {
		l, err := net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port)))
		if err == nil {
			_ = l.Close()
		}
		return errors.Is(err, syscall.EADDRINUSE)
	})
}

// mayNeedPortOf reports whether the process of another replica may have the port that r needs. A function
// that a reload has removed may be the same one with another name.
func (r *replica) mayNeedPortOf(other *replica) bool {
	if other.isStopRequested() && r.def.port.sameAddress(other.def.port) {
		return true
	}
	related := r.def.ref == other.def.ref || other.workload.deleted
	return related && other.def.port.conflictsWith(r.def.port)
}

// stopPortConflicts stops the old replicas that would keep a new one from starting, and starts the new ones.
// Requests wait in the gateway meanwhile.
func (w *workload) stopPortConflicts() {
	if w.deleted || !w.provider.running {
		return
	}
	for _, r := range slices.Clone(w.active) {
		if !r.def.sameProcess(w.def) && r.def.port.conflictsWith(w.def.port) {
			w.stop(r)
		}
	}
	w.startMissingReplicas()
}

// setServerPort records where the server of a replica listens: on a fixed port, or with 0 on its PORT.
func (p *Provider) setServerPort(r *replica, fixed int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := r.def.port
	changed := known.fixed != fixed
	known.unknown, known.fixed = false, fixed
	r.problem = startProblem{}
	r.failure = ""
	if changed && fixed != 0 {
		r.workload.stopAllExcept(r, fmt.Sprintf("the server listens on the fixed port %d", fixed))
	}
	r.workload.publish()
	p.changed.Broadcast()
}

// limitReplicasAfterPortConflict is for a replica that has exited because an address is in use. If another one
// serves, it probably has that address, and becomes the only one. That is not so if it serves despite the same complaint.
func (p *Provider) limitReplicasAfterPortConflict(r *replica) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := r.workload
	i := slices.IndexFunc(w.active, func(other *replica) bool { return other != r && w.isStarted(other) })
	if i < 0 || r.isStopRequested() || w.active[i].sawAddrInUse.Load() {
		return
	}
	first := w.active[i]
	first.def.port.collides, r.def.port.collides = true, true
	w.stopAllExcept(first, "the server needs a port that its first replica has")
	w.stopPortConflicts()
}

// stopAllExcept stops all replicas of the function's current definition but r.
func (w *workload) stopAllExcept(r *replica, why string) {
	if r.def.port != w.def.port || w.deleted {
		return
	}
	wantsOne := w.def.oneCopy && w.want <= 1
	if w.def.spec.Max > 1 && !wantsOne {
		w.provider.Event(w.def.ref, function.Event{Warning: true, Reason: "FixedPort",
			Message: why + ", so it runs as one replica; for more, let it listen only on $PORT"})
	}
	for _, other := range slices.Clone(w.active) {
		if other != r && !r.isStopRequested() {
			w.stop(other)
		}
	}
	if w.provider.running {
		w.resize(min(w.want, 1))
	}
}

// upstreamPortInUseDelay is how long a replica gets no requests if another program listens at its upstream_url.
// A handler that needs the port exits by then. One that does not is meant to use that program.
const upstreamPortInUseDelay = 5 * time.Second

// checkUpstreamPortFree keeps requests from another program that listens at a fixed upstream_url. It returns
// how long the replica must get no requests. A Command is not started at all.
func (r *replica) checkUpstreamPortFree() (delay time.Duration, err error) {
	if err := r.checkAddressConflict(); err != nil {
		return 0, err
	}
	port := cmp.Or(r.workload.provider.cfg.Command.serverPort(), localPortOfURL(lookupSetting(r.def.environment, "http_upstream_url", "upstream_url")))
	switch {
	case !r.def.server || port == 0 || !PortInUse(port):
		return 0, nil
	case r.workload.provider.cfg.Command != nil:
		return 0, &exitError{status: "was not started", advice: r.portAdvice(0)}
	}
	r.workload.provider.Event(r.def.ref, function.Event{Warning: true, Reason: "PortInUse",
		Message: fmt.Sprintf("%s: another program listens on port %d of upstream_url; it gets the requests if the handler still runs in %s", r.name, port, upstreamPortInUseDelay)})
	return upstreamPortInUseDelay, nil
}
