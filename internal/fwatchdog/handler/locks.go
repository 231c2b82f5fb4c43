package handler

import (
	"context"
	"net"
	"path/filepath"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/activity"
	"github.com/weir-run/weir/internal/host/sockdiag"
)

// workerTime is how long the workers of a server may take to load after it has opened its port, for their locks to count
// as being from the start.
const workerTime = 10 * time.Second

// watchLocks notes the locks of a handler that has just started. They matter only for hibernation: a stop releases them.
// Servers such as gunicorn listen before they load the application, so it waits until connections are accepted.
func (s *Supervisor) watchLocks(ctx context.Context) {
	if state := s.State(); s.cfg.HibernateDir == "" || state != Starting && state != Waking {
		return
	}
	for began := time.Now(); isQueued(s.cfg.Proxy.Address()) && time.Since(began) < workerTime; {
		s.cfg.Proxy.Reset() // a single worker would wait for a request on the connection of the probe
		if wait.For(ctx, max(minProbeInterval, time.Since(began)/readyPathShare)) != nil {
			break
		}
	}
	s.locks = activity.WatchLocks(s.cfg.Reaper.Processes())
}

// isQueued is hasBacklog for the arguments of net.Dial.
func isQueued(network, address string) (found bool) {
	if network != "unix" {
		_, text, _ := net.SplitHostPort(address)
		port, _ := strconv.ParseUint(text, 10, 16)
		return hasBacklog(uint16(port))
	}
	_ = new(sockdiag.Client).EachUnix(true, func(l sockdiag.Unix) {
		found = found || len(l.Queue) > 0 && filepath.Base(l.Name) == filepath.Base(address)
	})
	return found
}
