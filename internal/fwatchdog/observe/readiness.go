package observe

import (
	"time"

	"github.com/weir-run/weir/internal/host/sockdiag"
)

// Kubernetes takes a container without a readiness probe for ready as soon as it runs, and sends it calls that are
// refused. So the observer keeps the pod unready until the application listens. The times count from its start.
const (
	// listenTimeout limits that, because the port may be wrong. It is well below a rollout's default deadline.
	listenTimeout = 3 * time.Minute
	// Only weir knows the port, and usually tells it within rulesTimeout. After that, a listener on any port will do,
	// although it may be an exporter's. After noRulesTimeout, the pod is taken for one without a port.
	rulesTimeout, noRulesTimeout = 4 * time.Second, 10 * time.Second
)

// listenerWait is the state of the wait for the application's listener.
type listenerWait struct {
	told bool   // weir has sent rules
	port uint16 // their AwaitPort
	over bool   // for good
}

// isApplicationReady reports whether the application listens, or need not. unprobed says that it may lack a readiness probe.
func (w *socketWatcher) isApplicationReady(unprobed bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	a, t := &w.awaiting, w.classifier.sinceStart(time.Now())
	switch {
	case a.over, w.kernel == nil, !a.told && !unprobed:
		return true
	case !a.told:
		// The rules may still come, and name a port without a listener.
		return t >= noRulesTimeout || t >= rulesTimeout && w.hasReachableListener(0)
	case a.port == 0 || w.hasReachableListener(a.port):
		a.over = true
	case t >= listenTimeout:
		w.logf("nothing listens on port %d after %v, so the pod is reported as ready without it. Correct the port, or give the application a readiness probe", a.port, listenTimeout)
		a.over = true
	}
	return a.over
}

// hasReachableListener reports whether other pods can connect to a port, or with 0 to any but the observer's. It is true if
// the kernel does not tell.
func (w *socketWatcher) hasReachableListener(port uint16) (found bool) {
	_, err := w.kernel.Dump(true, func(s *sockdiag.TCPSocket) {
		p := s.Local.Port()
		found = found || !s.Local.Addr().IsLoopback() && (p == port || port == 0 && p != w.classifier.cfg.Port)
	})
	return found || err != nil
}
