package queue

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// Run processes calls until ctx ends. Then it interrupts running calls, and requeues them for
// another instance or the next start. Call Drain before to avoid that. Run can be called once.
func (q *Queue) Run(ctx context.Context, pods Deliverer) error {
	q.mu.Lock()
	if q.running {
		q.mu.Unlock()
		return errors.New("queue: Run was called before")
	}
	q.running, q.pods = true, pods
	q.mu.Unlock()

	for _, part := range []func(context.Context){q.pollBacklogs, q.readNotifications, q.extendLeases, q.countDeadLetters} {
		q.goroutines.Go(func() { part(ctx) })
	}
	<-ctx.Done()
	q.stopFetching()
	q.stop()
	q.goroutines.Wait()
	q.stopWriting()
	return nil
}

// Drain stops fetching calls, requeues the waiting ones, and returns when the running ones have
// ended. If ctx ends first, they are interrupted and requeued too. Submit, Call and Cancel still
// work afterwards.
func (q *Queue) Drain(ctx context.Context) error {
	q.stopFetching()
	defer context.AfterFunc(ctx, q.stop)()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.isIdle() {
		return nil // nothing is interrupted, even if ctx has ended
	}
	for !q.isIdle() {
		q.ended.Wait()
	}
	return ctx.Err()
}

// isIdle reports whether no worker and no job is left. The caller holds mu.
func (q *Queue) isIdle() bool { return len(q.workers) == 0 && len(q.jobs) == 0 }

// stopFetching holds mu, so that no worker starts after it has returned.
func (q *Queue) stopFetching() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.cancelFetch()
}

func (q *Queue) isDraining() bool { return q.fetchCtx.Err() != nil }

// stop interrupts running calls.
func (q *Queue) stop() {
	if q.runCtx.Err() == nil {
		time.AfterFunc(writeTimeout, q.stopWriting)
	}
	q.interrupt()
}

// pollBacklogs reads the backlogs of all lanes regularly, because notifications can be lost.
func (q *Queue) pollBacklogs(ctx context.Context) {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	failing := false
	for {
		err := q.readBacklogs(ctx)
		if ctx.Err() != nil || q.isDraining() {
			return
		}
		if (err != nil) != failing {
			failing = err != nil
			if failing {
				q.cfg.Log.Error("the store of asynchronous calls does not respond; no call starts until it does", "error", err)
			} else {
				q.cfg.Log.Info("the store of asynchronous calls responds again")
			}
		}
		select {
		case <-ticker.C:
		case <-q.fetchCtx.Done():
			return
		}
	}
}

// readBacklogs reads the backlogs once.
func (q *Queue) readBacklogs(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	jobs := q.jobsByLane()
	all, err := q.cfg.Store.Backlogs(ctx)
	if err != nil {
		return err
	}
	q.updateClusterActivity(all, jobs)
	q.mu.Lock()
	clear(q.ready)
	for lane, b := range all {
		if n := b.Items - b.Delivered; n > 0 {
			q.ready[lane] = n
		}
	}
	q.removeOldState(all)
	q.mu.Unlock()
	for lane, b := range all {
		if b.Items > b.Delivered && q.canDeliver(lane) {
			q.wakeWorker(lane, true)
		}
		if ref, ok := RefOf(lane); ok {
			q.sweepExpiredIfDue(lane, ref)
		}
	}
	return nil
}

// removeOldState removes information about empty lanes, deleted functions, and calls that were canceled long ago. The
// caller holds mu.
func (q *Queue) removeOldState(all map[Lane]Backlog) {
	for ref, p := range q.pacers {
		if all[LaneOf(ref)].Items == 0 {
			p.forgetHeld()
		}
	}
	maps.DeleteFunc(q.pacers, func(ref function.Ref, _ *retryPacer) bool {
		return q.workers[LaneOf(ref)] == nil && q.cfg.Fleet.Get(ref) == nil
	})
	maps.DeleteFunc(q.notifiedAt, func(_ Lane, at time.Time) bool { return time.Since(at) > notifyInterval })
	maps.DeleteFunc(q.sweepAt, func(lane Lane, _ time.Time) bool { return all[lane].Items == 0 })
	maps.DeleteFunc(q.cancelled, func(_ ID, at time.Time) bool { return time.Since(at) > cancellationMemoryTTL })
	maps.DeleteFunc(q.marks, func(_ Lane, m cancelRange) bool { return time.Since(m.at) > cancellationMemoryTTL })
}

func (q *Queue) extendLeases(ctx context.Context) {
	ticker := time.NewTicker(q.cfg.Store.LeaseDuration() / 3)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		q.mu.Lock()
		all := slices.Collect(maps.Values(q.jobs))
		q.mu.Unlock()
		failed := error(nil)
		for _, j := range all {
			if err := j.currentDelivery().Extend(); err != nil {
				failed = err
			}
		}
		if failed != nil {
			q.cfg.Log.Warn("running asynchronous calls may start a second time: their leases could not be extended", "error", failed)
		}
	}
}

// The first byte of a notification. Instances ignore the kinds that they do not know.
const (
	notifyBacklog   = 'b' // a lane
	notifyCancel    = 'c' // an ID
	notifyActivity  = 'a' // a report, as JSON
	notifyCancelAll = 'm' // a cancelRange, as JSON
)

// notifyInterval is the minimum time between two notifications about a lane.
const notifyInterval = 100 * time.Millisecond

func (q *Queue) readNotifications(ctx context.Context) {
	for {
		select {
		case message := <-q.cfg.Store.Notifications():
			q.handleNotification(string(message))
		case <-ctx.Done():
			return
		}
	}
}

func (q *Queue) handleNotification(message string) {
	if message == "" {
		return
	}
	about := message[1:]
	switch message[0] {
	case notifyBacklog:
		if q.canDeliver(Lane(about)) {
			q.wakeWorker(Lane(about), true)
		}
	case notifyCancel:
		if id, err := ParseID(about); err == nil {
			q.cancelLocally(id)
		}
	case notifyCancelAll:
		q.receiveCancelRange(about)
	case notifyActivity:
		q.receiveReport(about)
	}
}

// canDeliver reports whether the function of a lane exists. Callbacks can always be delivered.
func (q *Queue) canDeliver(lane Lane) bool {
	if lane == CallbackLane {
		return true
	}
	ref, ok := RefOf(lane)
	return ok && q.cfg.Fleet.Get(ref) != nil
}

// wakeWorker starts or wakes the worker of a lane. newItems means that the store may have more items.
func (q *Queue) wakeWorker(lane Lane, newItems bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.workers[lane]
	if w == nil {
		if !newItems || q.isDraining() || !q.running {
			return
		}
		ref, _ := RefOf(lane)
		w = newWorker(q, lane, ref)
		q.workers[lane] = w
		q.goroutines.Go(w.run)
	}
	signal := w.changed
	if newItems {
		signal = w.newItems
	}
	select {
	case signal <- struct{}{}:
	default:
	}
}
