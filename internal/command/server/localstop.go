package server

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/base/stoptime"
	"github.com/weir-run/weir/internal/base/wait"
)

// Local replicas end with weir, so they stop while the gateway still forwards their responses: as soon as only streams are
// left. In a container, they stop at the latest when its timeline says so, and their requests go on meanwhile.

const (
	// streamPollInterval is how often a stopping weir checks whether only streams are left.
	streamPollInterval = 10 * time.Millisecond
	// lastDataTime is how long the gateway may take to forward what the replicas have sent before their end.
	lastDataTime = 250 * time.Millisecond
)

// errStreamsEnd ends a drain that has only streams left, whose time is over.
var errStreamsEnd = errors.New("only streams are left")

// A stopFunc begins a stop. It may be called more than once, also concurrently.
type stopFunc func() (ended <-chan struct{})

// localStop stops the replicas during a drain. It is nil on Kubernetes, and then does nothing.
type localStop struct {
	server       *Server
	stopReplicas stopFunc
	began        time.Time
	facts        stoptime.Facts
	deadline     *time.Timer // nil outside a container
	running      sync.WaitGroup
}

// beginLocalStop is called at the stop signal. Call close when the context of stopReplicasBesideStreams is done.
func (w *Server) beginLocalStop(stopReplicas stopFunc) *localStop {
	if w.signalBy == nil {
		return nil
	}
	s := &localStop{server: w, stopReplicas: stopReplicas, began: time.Now()}
	s.facts = stoptime.Facts{
		Occasion:            stoptime.WeirStops,
		HealthcheckInterval: w.config.DrainInterval,
		HealthcheckSet:      true,
		ShutdownTimeout:     w.config.ShutdownTimeout,
		TimeoutSet:          w.config.shutdownTimeoutSet,
	}
	if os.Getpid() == 1 {
		s.facts.Occasion = stoptime.Routine
		s.facts.Platform = stoptime.PlatformOf(settings.ParseEnviron(os.Environ()))
		latest := stoptime.Plan(s.facts).EarlySignal
		w.signalBy(s.began.Add(latest))
		if !s.facts.TimeoutSet {
			s.deadline = time.AfterFunc(latest, func() { stopReplicas() })
		}
	}
	return s
}

// stopReplicasBesideStreams is called when the port closes. The context that it returns is also done when the streams are to be
// closed that no replica has ended, such as those of a function with a url.
func (s *localStop) stopReplicasBesideStreams(ctx context.Context, callsEnded <-chan struct{}) context.Context {
	if s == nil {
		return ctx
	}
	ctx, end := context.WithCancelCause(ctx)
	s.running.Go(func() {
		defer end(errStreamsEnd)
		<-callsEnded
		for !s.server.gateway.OnlyStreamsLeft(s.server.server) {
			if wait.Sleep(ctx, streamPollInterval) != nil {
				return
			}
		}
		s.facts.Signaled = time.Since(s.began)
		select {
		case <-s.stopReplicas():
		case <-ctx.Done():
		}
		left := stoptime.Plan(s.facts).CloseStreams - time.Since(s.began)
		_ = wait.Sleep(ctx, max(left, lastDataTime))
	})
	return ctx
}

func (s *localStop) close() {
	if s == nil {
		return
	}
	if s.deadline != nil {
		s.deadline.Stop()
	}
	s.running.Wait()
}
