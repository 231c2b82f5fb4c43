// Package observe is the sidecar `fwatchdog observe`. It watches the inbound TCP connections of its network
// namespace without being in their path, and reports them in the metrics that weir reads from fwatchdog.
//
// A watcher passes the kernel's reports to a classifier, which has neither a clock nor system calls.
//
// A probe can count as use if it comes seconds late, or if probe scripts overlap. So can an empty connection that the
// server resets (SO_LINGER 0), because Linux then hides whether it carried data.
package observe

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

// drainTime is how long the observer is not ready before it ends. The application's preStop hook waits as long.
const drainTime = 5 * time.Second

// Run serves until drainTime after ctx is done. It keeps running if the kernel does not report sockets,
// because a sidecar that fails would make the application unready.
func Run(ctx context.Context, cfg Config, logf func(format string, args ...any)) error {
	l, err := net.Listen("tcp", fmt.Sprintf(":%d", cfg.Port))
	if err != nil {
		return fmt.Errorf("%w: set observe_port to a port that the pod does not use", err)
	}
	w := &socketWatcher{open: openSocketMonitor, logf: logf, classifier: newClassifier(cfg, time.Now())}
	w.openMonitor(true)
	proctable.ReleaseExecutablePages()
	watching, stop := context.WithCancel(context.Background())
	defer stop()
	go w.run(watching)

	var draining atomic.Bool
	server := newServer(w, &draining)
	defer func() { _ = server.Close() }()
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(l) }()
	logf("observing connections; metrics are on port %d", cfg.Port)
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	if cfg.SkipDrain {
		return nil
	}
	draining.Store(true)
	logf("%v: no longer ready, and stopping in %v", context.Cause(ctx), drainTime)
	time.Sleep(drainTime)
	return nil
}
