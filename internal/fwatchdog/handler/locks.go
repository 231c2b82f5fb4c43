package handler

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/activity"
	"github.com/weir-run/weir/internal/host/sockdiag"
)

// workerLoadTime is how long the workers of a server may take to load after it has opened its port, for their locks to count
// as being from the start.
const workerLoadTime = 10 * time.Second

// watchLocks notes the locks of a handler that has just started. They matter only for hibernation: a stop releases them.
// Servers such as gunicorn listen before they load the application, so it waits until connections are accepted.
func (s *Supervisor) watchLocks(ctx context.Context) {
	if state := s.State(); s.cfg.HibernateDir == "" || s.launch == nil || state != Starting && state != Waking {
		return
	}
	inodes := s.ownListeners()
	for began := time.Now(); hasPendingConnections(inodes) && time.Since(began) < workerLoadTime; {
		s.cfg.Proxy.Reset() // a single worker would wait for a request on the connection of the probe
		if wait.Sleep(ctx, max(minProbeInterval, time.Since(began)/readyPathIntervalDivisor)) != nil {
			break
		}
	}
	s.locks = activity.WatchLocks(s.cfg.Reaper.Processes())
}

// hasPendingConnections reports whether connections wait to be accepted at one of the listeners.
func hasPendingConnections(inodes []string) (found bool) {
	note := func(inode uint32, queued bool) { found = found || queued && slices.Contains(inodes, fmt.Sprint(inode)) }
	kernel := new(sockdiag.Client)
	_ = kernel.EachTCP(true, func(l *sockdiag.TCPSocket) { note(l.Inode, l.Unread > 0) })
	_ = kernel.EachUnix(true, func(l sockdiag.UnixSocket) { note(l.Inode, len(l.Queue) > 0) })
	return found
}
