package fleet

import (
	"errors"
	"net"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// Unreached describes a pod that Kubernetes calls ready, but to which weir cannot connect. The kubelet's probes come from
// the pod's own node, and pass every NetworkPolicy.
type Unreached struct {
	Name, Port string
	Since      time.Time
	// Refused: the connections are refused, as at a closed port. Some network plugins do that too; most drop them.
	Refused bool
}

// LongestUnreached returns the pod that has not been reached for the longest time. found is false if there is none.
func (e *Entry) LongestUnreached() (longest Unreached, found bool) {
	if kind := e.Function().Kind; kind != function.KindDeployment && kind != function.KindStatefulSet {
		return Unreached{}, false
	}
	for _, p := range e.Pods() {
		c, isUnreached := p.unreached()
		if !isUnreached {
			continue
		}
		if !found || c.Since.Before(longest.Since) {
			longest = c
			found = true
		}
	}
	return longest, found
}

func (p *Pod) unreached() (_ Unreached, isUnreached bool) {
	pr, info := p.entry.fleet.cfg.Probe, p.Info()
	if pr == nil || p.State() != PodStarting || !info.Ready {
		return Unreached{}, false
	}
	_, port, _ := net.SplitHostPort(info.Addr) // the provider has joined it
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if p.probe.unreachedSince == nil {
		return Unreached{}, false
	}
	return Unreached{Name: info.Name, Port: port, Since: *p.probe.unreachedSince, Refused: errors.Is(p.probe.connectError, syscall.ECONNREFUSED)}, true
}
