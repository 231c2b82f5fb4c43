package watchdog

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/turns"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/limiter"
)

// resources limits the number of running requests, so that there is enough memory, disk
// space, and room for more file descriptors and processes. The resource guard measures
// their usage in the background and calculates how many requests may run.
type resources struct {
	*resource.Guard
	alarm *wait.Alarm
	turns *turns.Scheduler // nil except in the fork modes with max_memory
}

// thresholdsSet says which thresholds the environment has set.
type thresholdsSet struct{ memory, fds, pids, disk bool }

// sampleTimeout limits the wait for a measurement, which takes
// less than a millisecond unless the container has used up its CPU quota.
const sampleTimeout = time.Second

func (w *Watchdog) newResources() (_ *resources, err error) {
	// A program that changes Config has set the threshold too.
	d, set := defaults(), w.cfg.thresholdsFromEnv
	takesTurns := w.cfg.forks() && !w.cfg.MaxMemory.Off() && runtime.GOOS == "linux"
	var ownMemory func() int64
	if w.cfg.replica {
		ownMemory = func() int64 { return proctable.MemoryOf(proctable.Tree(os.Getpid())) }
	}
	g := &resources{
		Guard: resource.New(resource.Config{
			MaxMemory: w.cfg.MaxMemory, MaxFileDescriptors: w.cfg.MaxFds, MaxProcesses: w.cfg.MaxPids,
			Defaults: map[resource.Kind]bool{
				resource.Memory:          !set.memory && w.cfg.MaxMemory == d.MaxMemory,
				resource.FileDescriptors: !set.fds && w.cfg.MaxFds == d.MaxFds,
				resource.Processes:       !set.pids && w.cfg.MaxPids == d.MaxPids,
				resource.Disk:            !set.disk && w.cfg.MinDisk == d.MinDisk,
			},
			DetectLeaks: w.cfg.StuckTimeout > 0, TakesTurns: takesTurns, OwnMemory: ownMemory,
			MinFreeDisk: w.cfg.MinDisk, DiskPath: w.cfg.DiskPath, DiskSize: uint64(w.cfg.DiskSize),
		}),
	}
	if g.alarm, err = wait.NewAlarm(g.RequestSample); err != nil {
		return nil, fmt.Errorf("resource guard: %w", err)
	}
	g.Log, g.SetAlarm = w.log.printf, g.alarm.Set
	g.HandlerPID = func() int { return w.supervisor.PID() }
	g.Asleep = func() bool { return w.supervisor.Sleeps() }
	if takesTurns {
		g.turns = turns.New(resource.NewHardLimit())
		g.turns.OnPause, g.turns.Logf = g.Gate.Suspend, w.log.printf
	}
	return g, nil
}

// newAutoLimit returns an AutoLimit if max_inflight is auto, otherwise nil.
func (w *Watchdog) newAutoLimit() *limiter.AutoLimit {
	if !w.cfg.AutoInflight {
		return nil
	}
	a := limiter.NewAutoLimit(w.limiter, w.cfg.MaxInflight)
	a.GuardTripped = func() bool {
		_, _, tripped := w.resources.Tripped()
		return tripped
	}
	if w.cfg.logsDebug() {
		a.OnChange = func(c limiter.Change) {
			w.log.printf("max_inflight: %d, was %d: %s; %.1f in flight on average, mean duration %s", c.To, c.From, c.Cause, c.InFlight, c.Duration.Round(time.Microsecond))
		}
	}
	return a
}

// startLimits starts the resource guard and the automatic limit, and waits for
// the first measurement. Call stop to stop both.
func (w *Watchdog) startLimits() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { w.resources.Run(ctx) })
	if w.resources.turns != nil {
		running.Go(func() { w.resources.turns.Run(ctx) })
	}
	if w.autoLimit != nil {
		running.Go(func() { w.autoLimit.Run(ctx) })
	}
	w.resources.sampleNow()
	return func() {
		cancel()
		running.Wait()
	}
}

// sampleNow waits for a new measurement.
func (g *resources) sampleNow() {
	ctx, cancel := context.WithTimeout(context.Background(), sampleTimeout)
	defer cancel()
	_ = g.WaitForSample(ctx)
}

// refresh waits for a new measurement unless the last one is current.
func (g *resources) refresh() {
	if g.NeedsSample(time.Now(), false) {
		g.sampleNow()
	}
}

// leave returns the ticket of a request that has ended. t may be nil.
func (g *resources) leave(t *resource.Ticket, now time.Time) {
	if t != nil {
		g.Gate.Leave(t, now)
		g.LoadChanged()
	}
}

// shortage returns why the pod is not ready, or "".
func (g *resources) shortage() string {
	g.refresh()
	return g.Gate.Unready()
}
