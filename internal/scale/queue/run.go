package queue

import (
	"context"
	"errors"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Run processes calls until ctx ends. Then it interrupts running calls, and requeues them for
// another instance or the next start. Call Drain before to avoid that. Run can be called once.
func (q *Queue) Run(ctx context.Context, pods Deliverer) error {
	q.mu.Lock()
	if q.running.Load() {
		q.mu.Unlock()
		return errors.New("queue: Run was called before")
	}
	q.pods = pods
	q.running.Store(true)
	q.mu.Unlock()

	for _, part := range []func(context.Context){q.pollBacklogs, q.readNotifications, q.extendLeases, q.repeatClaims, q.countDeadLetters, q.logNotices} {
		q.goroutines.Go(func() { part(ctx) })
	}
	q.goroutines.Go(func() { q.reporters.share(ctx, q.cfg.Store) })
	<-ctx.Done()
	q.stopFetching()
	q.stop()
	q.fetchers.Wait()
	q.goroutines.Wait()
	q.sendClaims() // none are left
	q.stopWriting()
	return nil
}

// Drain stops fetching calls, requeues the waiting ones, and returns when the running ones have
// ended. If ctx ends first, they are interrupted and requeued too. Submit, LookUpCall and Cancel still
// work afterwards.
func (q *Queue) Drain(ctx context.Context) error {
	q.stopFetching()
	defer context.AfterFunc(ctx, q.stop)()
	hadJobs := len(q.jobs.all()) > 0
	q.fetchers.Wait()
	if !hadJobs {
		return nil // nothing is interrupted, even if ctx has ended
	}
	return ctx.Err()
}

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
	jobs := q.jobs.countByLane()
	all, err := q.cfg.Store.Backlogs(ctx)
	if err != nil {
		return err
	}
	q.shareActivity(all, jobs)
	q.reportUnservedLanes(all)
	for _, f := range q.allQueues() {
		f.observe(all[f.lane])
	}
	q.jobs.forgetOldCancellations()
	return nil
}

func (q *Queue) extendLeases(ctx context.Context) {
	ticker := time.NewTicker(q.cfg.Store.LeaseDuration() / 3)
	defer ticker.Stop()
	failing := false
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		failed := error(nil)
		for _, j := range q.jobs.all() {
			if err := j.extendLease(); err != nil {
				failed = err
			}
		}
		if failed != nil && !failing {
			q.cfg.Log.Warn("the leases of running asynchronous calls could not be extended; the calls go on, and start a second time only if another instance still reaches the store", "error", failed)
		}
		failing = failed != nil
	}
}

// The first byte of a notification. Instances ignore the kinds that they do not know.
const (
	notifyBacklog   = 'b' // a lane
	notifyCancel    = 'c' // an ID
	notifyActivity  = 'a' // a report, as JSON
	notifyCancelAll = 'm' // a cancelRange, as JSON
	notifyClaims    = 'h' // see sendClaims
	notifyProgress  = 'p' // a snapshot of a progress.Board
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
		q.queueOf(storage.Lane(about)).wake(true)
	case notifyCancel:
		if id, err := storage.ParseID(about); err == nil {
			q.jobs.cancel(id)
		}
	case notifyCancelAll:
		q.receiveCancelRange(about)
	case notifyClaims:
		q.claims.receive([]byte(about), time.Now())
	case notifyProgress:
		q.reporters.board.Receive([]byte(about), time.Now())
	case notifyActivity:
		q.receiveReport(about)
	}
}
