package observe

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/sockdiag"
)

// socketMonitor reports the TCP sockets of the network namespace. Only Wait may run at the same time as another method.
type socketMonitor interface {
	// Dump visits the listeners and then the open connections, and returns the CPU time that this took.
	Dump(onlyListeners bool, visit func(*sockdiag.TCPSocket)) (cost time.Duration, err error)
	// EachClosed visits the sockets that were closed since the last call. An error means that some are missing.
	EachClosed(visit func(*sockdiag.TCPSocket)) error
	// Wait returns when EachClosed has something to visit, or after limit.
	Wait(limit time.Duration)
	// Subscribe turns the reports of closed sockets on or off.
	Subscribe(on bool) error
	Close()
}

func openSocketMonitor() (socketMonitor, error) {
	monitor, err := sockdiag.OpenMonitor()
	if err != nil {
		return nil, err
	}
	if err := monitor.SelfTest(); err != nil {
		monitor.Close()
		return nil, err
	}
	return monitor, nil
}

const (
	// The time between dumps is targetIntervalPerCost times the cost of one, which takes 0.1 % of a core, but stays between
	// minDumpInterval and defaultDumpInterval. It is never less than minIntervalPerCost times the cost, which takes 2 %.
	// A read of the metrics makes a dump early if that is cheap.
	minDumpInterval, defaultDumpInterval      = 1500 * time.Millisecond, 2 * time.Second
	targetIntervalPerCost, minIntervalPerCost = 1000, 50
	// maxDumpDelay is how late a dump may be before the numbers are stale.
	maxDumpDelay = 5 * time.Second
	// eventBatchDelay lets events gather, so that they do not each wake the observer.
	eventBatchDelay = 5 * time.Millisecond
	lostEventsTTL   = 10 * time.Second
	// maxRetryInterval is the longest time between attempts to open the kernel's interface.
	maxRetryInterval = time.Minute

	// Each event costs the node some microseconds. After eventFloodThreshold connections that count within eventFloodWindow,
	// the pod is evidently busy, and the events are turned off for eventFloodPause.
	eventFloodThreshold, eventFloodWindow = 100, 500 * time.Millisecond
	eventFloodPause                       = time.Second
)

// socketWatcher feeds a classifier with the kernel's reports, and knows when they are incomplete.
// Polling alone would miss short connections.
type socketWatcher struct {
	open func() (socketMonitor, error)
	logf func(format string, args ...any)

	mu         sync.Mutex
	classifier *trafficClassifier
	kernel     socketMonitor // nil while it is unsupported
	cost       time.Duration
	dumped     time.Time // the last attempt
	dumpFailed bool
	lostAt     time.Time
	awaiting   listenerWait

	window       time.Time // since when closings are counted to detect a flood
	windowClosed uint64    // classifier.countedClosings at that time
	pausedUntil  time.Time // zero unless the events are off
	flooded      time.Time // the last moment of a pause up to which its closings are estimated
	rate         float64   // closings per second before the pause
}

// openMonitor tries to open the kernel's interface, and logs the first failure.
func (w *socketWatcher) openMonitor(first bool) (connected bool) {
	k, err := w.open()
	if err != nil {
		if first {
			w.logf("cannot observe connections, so weir keeps this pod running: %v. Use a node whose kernel and container runtime support sock_diag, or remove the sidecar", err)
		}
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if !first {
		w.logf("connections can be observed now")
	}
	w.kernel, w.window = k, now
	w.classifier.recordObservationGap(now, 0)
	w.dumpSockets(now)
	return true
}

// run follows the kernel until ctx is done. Call connect first.
func (w *socketWatcher) run(ctx context.Context) {
	for delay := time.Second; w.kernel == nil; delay = min(2*delay, maxRetryInterval) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
			w.openMonitor(false)
		}
	}
	for ctx.Err() == nil {
		w.mu.Lock()
		w.update(time.Now(), w.interval())
		// The random part keeps the dumps from falling into step with the clients.
		next := w.dumped.Add(w.interval() + rand.N(minDumpInterval/5))
		if !w.pausedUntil.IsZero() && w.pausedUntil.Before(next) {
			next = w.pausedUntil
		}
		w.mu.Unlock()
		w.kernel.Wait(time.Until(next))
		if time.Now().Before(next) {
			time.Sleep(eventBatchDelay)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.kernel.Close()
	w.kernel = nil
}

func (w *socketWatcher) interval() time.Duration {
	return max(minDumpInterval, min(defaultDumpInterval, w.cost*targetIntervalPerCost), w.cost*minIntervalPerCost)
}

// update reads the events, and makes a dump if the last one is older than maxAge.
func (w *socketWatcher) update(now time.Time, maxAge time.Duration) {
	c := w.classifier
	if err := w.kernel.EachClosed(func(s *sockdiag.TCPSocket) { c.observeClosedSocket(s, now) }); err != nil && now.Sub(w.flooded) < eventFloodWindow {
		c.recordObservationGap(now, 0) // the flood goes on, so nothing is in doubt
	} else if err != nil {
		w.recordLostEvents(err)
	}
	if now.Sub(w.dumped) >= maxAge {
		w.dumpSockets(now)
	} else if c.listeners.hasTooManyUnknownPortConns() {
		if _, err := w.kernel.Dump(true, func(s *sockdiag.TCPSocket) { c.observeOpenSocket(s, now) }); err != nil {
			w.recordLostEvents(err)
		}
		c.listeners.discardUnknownPortConns()
	}
	w.throttleEvents(now)
	c.accumulateInFlightTime(now)
}

func (w *socketWatcher) recordLostEvents(err error) {
	now := time.Now() // events are lost while this process stands still, which may be in the middle of an update
	if now.Sub(w.lostAt) > lostEventsTTL {
		w.logf("reports of closed connections were lost, which counts as activity: %v. If this repeats, give the sidecar more CPU, or raise net.core.rmem_max on the node", err)
	}
	w.lostAt = now
	w.classifier.recordObservationGap(now, 0)
}

func (w *socketWatcher) dumpSockets(now time.Time) {
	w.classifier.beginSocketDump(now)
	cost, err := w.kernel.Dump(false, func(s *sockdiag.TCPSocket) { w.classifier.observeOpenSocket(s, now) })
	if err == nil {
		w.classifier.endSocketDump(now)
	} else if !w.dumpFailed {
		w.logf("cannot list the connections, so weir keeps this pod running until it works again: %v", err)
	}
	w.dumped, w.dumpFailed, w.cost = now, err != nil, (w.cost+cost)/2
}

// throttleEvents turns the events off during a flood, and estimates what they would have reported.
func (w *socketWatcher) throttleEvents(now time.Time) {
	closings, elapsed := w.classifier.countedClosings-w.windowClosed, now.Sub(w.window)
	switch {
	case !w.pausedUntil.IsZero():
		w.classifier.recordObservationGap(now, w.rate*now.Sub(w.flooded).Seconds())
		w.flooded = now
		if now.Before(w.pausedUntil) {
			return
		}
		if err := w.kernel.Subscribe(true); err != nil {
			w.recordLostEvents(err)
			w.pausedUntil, w.rate = now.Add(eventFloodPause), 0
			return
		}
		w.pausedUntil = time.Time{}
	case elapsed > eventFloodWindow:
	case closings >= eventFloodThreshold && elapsed >= 4*eventBatchDelay: // a shorter time says little about the rate
		_ = w.kernel.Subscribe(false)
		w.pausedUntil, w.flooded, w.rate = now.Add(eventFloodPause), now, float64(closings)/elapsed.Seconds()
	default:
		return
	}
	w.window, w.windowClosed = now, w.classifier.countedClosings
}

// currentReport applies rules, unless they are nil, and returns the present numbers.
func (w *socketWatcher) currentReport(rules *contract.ObserverRules, withPeers bool) trafficReport {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if rules != nil {
		w.classifier.setRules(*rules, now)
		w.awaiting.told, w.awaiting.port = true, rules.AwaitPort
	}
	late := now.Sub(w.dumped) > w.interval()+maxDumpDelay
	if w.kernel != nil {
		w.update(now, min(w.interval(), w.cost*targetIntervalPerCost/4))
	}
	r := w.classifier.report(now, withPeers)
	r.unsupported = w.kernel == nil
	r.lost = now.Sub(w.lostAt) < lostEventsTTL
	r.stale = w.kernel != nil && (r.stale || late || w.dumpFailed)
	return r
}
