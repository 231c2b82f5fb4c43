package server

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/base/stoptime"
	"github.com/weir-run/weir/internal/base/wait"
)

// Local replicas end with weir, so they stop while the gateway still forwards their responses: as soon as only streams are
// left. In a container, they also stop when a server needs its signal, and their running requests go on meanwhile.
// Asynchronous calls and waiting requests delay that, because they need replicas that still accept requests.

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

// stopReplicasDuringDrain runs from the stop signal until ctx is done. It returns before that when the streams are to be
// closed that no replica has ended, such as those of a function with a url.
func (w *Server) stopReplicasDuringDrain(ctx context.Context, callsEnded <-chan struct{}, stopReplicas stopFunc) {
	began := time.Now()
	facts := stoptime.Facts{
		Occasion:            stoptime.WeirStops,
		HealthcheckInterval: w.config.DrainInterval,
		HealthcheckSet:      true,
		ShutdownTimeout:     w.config.ShutdownTimeout,
		TimeoutSet:          w.config.shutdownTimeoutSet,
	}
	deadline := stoptime.Never
	if os.Getpid() == 1 {
		facts.Occasion = stoptime.Routine
		facts.Platform = stoptime.PlatformOf(settings.ParseEnviron(os.Environ()))
		deadline = stoptime.Plan(facts).EarlySignal
		w.local.SignalBy(began.Add(deadline))
	}
	<-callsEnded
	for !w.gateway.OnlyStreamsLeft(w.server) {
		isDue := !facts.TimeoutSet && time.Since(began) >= deadline
		if isDue && w.local.AnyServerRuns() && !w.gateway.Dispatchers().AnyWaiting() { // only a server has data to save
			stopReplicas()
			_ = w.gateway.Close() // no request may begin to wait for a replica now
			deadline = stoptime.Never
		}
		if wait.Sleep(ctx, streamPollInterval) != nil {
			return
		}
	}
	facts.Signaled = time.Since(began)
	select {
	case <-stopReplicas():
	case <-ctx.Done():
	}
	_ = wait.Sleep(ctx, max(stoptime.Plan(facts).CloseStreams-time.Since(began), lastDataTime))
}
