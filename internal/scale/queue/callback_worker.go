package queue

import "time"

// At most maxConcurrentCallbacks callbacks are sent at once, and maxCallbacksPerReceiver to one receiver, which may be slow.
const (
	maxConcurrentCallbacks  = 128
	maxCallbacksPerReceiver = 8
	// maxWaitingPerReceiver is how many more are fetched for a busy receiver, so that the next one starts when
	// another has ended.
	maxWaitingPerReceiver = 8
	// maxCallbackBytes limits the memory for callbacks, not counting the last callbackFetchSize.
	maxCallbackBytes  = 64 << 20
	callbackFetchSize = 16
	// Further callbacks to a busy receiver are delayed by minReceiverDelay to maxReceiverDelay.
	minReceiverDelay = 100 * time.Millisecond
	maxReceiverDelay = 5 * time.Minute
)

// receiverLoad calculates the delays of further callbacks to a busy receiver.
type receiverLoad struct {
	meanTime time.Duration // average duration of a callback
	nextSlot time.Time     // when the next delayed one can start
}

// reserveNextDelay returns the delay for one more callback. longest is the time since the start of the oldest running
// one. random is in [0,1).
func (r *receiverLoad) reserveNextDelay(now time.Time, longest time.Duration, random float64) time.Duration {
	took := max(r.meanTime, longest, time.Millisecond)
	if soonest := now.Add(max(took, minReceiverDelay)); r.nextSlot.Before(soonest) {
		r.nextSlot = soonest
	}
	r.nextSlot = r.nextSlot.Add(took / maxCallbacksPerReceiver)
	if r.nextSlot.Sub(now) >= maxReceiverDelay {
		r.nextSlot = now.Add(maxReceiverDelay)
		return maxReceiverDelay/2 + time.Duration(random*float64(maxReceiverDelay/2))
	}
	return r.nextSlot.Sub(now)
}

// startCallbacks starts the callbacks whose receivers are not busy.
func (w *worker) startCallbacks(now time.Time) {
	running, longest, waiting := map[string]int{}, map[string]time.Duration{}, map[string]int{}
	for j := range w.running {
		running[j.receiver.key]++
		longest[j.receiver.key] = max(longest[j.receiver.key], now.Sub(j.started))
	}
	for key, r := range w.loads {
		if running[key] == 0 && r.nextSlot.Before(now.Add(-maxReceiverDelay)) {
			delete(w.loads, key)
		}
	}
	kept := w.prefetched[:0]
	for _, j := range w.prefetched {
		key := j.receiver.key
		switch {
		case running[key] < maxCallbacksPerReceiver && len(w.running) < maxConcurrentCallbacks && w.settling < maxPendingOutcomes:
			running[key]++
			j.started = now
			w.launchJob(nil, j)
		case waiting[key] < maxWaitingPerReceiver:
			waiting[key]++
			kept = append(kept, j)
			continue
		default:
			delay := w.loadOf(key).reserveNextDelay(now, longest[key], w.q.random())
			w.finishWithoutRun(j, func() jobDecision { return jobDecision{action: actionRequeue, delay: delay} })
		}
		w.prefetchedBytes -= len(j.m.Body)
	}
	clear(w.prefetched[len(kept):])
	w.prefetched = kept
}

func (w *worker) loadOf(key string) *receiverLoad {
	if w.loads[key] == nil {
		w.loads[key] = &receiverLoad{}
	}
	return w.loads[key]
}

// callbackFetchCount returns how many callbacks may be fetched.
func (w *worker) callbackFetchCount() int {
	bytes := w.prefetchedBytes
	for j := range w.running {
		bytes += len(j.m.Body)
	}
	if bytes >= maxCallbackBytes {
		return 0
	}
	return min(maxConcurrentCallbacks-len(w.running), callbackFetchSize)
}
