package dispatch

import (
	"time"
)

// Retries of requests that a handler may have received are limited for each
// function, so that retries cannot double the load of one that is failing. The
// budget grows by retryBudgetRate each second up to retryBudgetReserve, and by retryBudgetRatio with each
// request up to retryBudgetMax.
const (
	retryBudgetRatio   = 0.1
	retryBudgetRate    = 10.0
	retryBudgetReserve = 100.0
	retryBudgetMax     = 1000.0
)

// retryBudget is a token bucket. The dispatcher's lock guards it.
type retryBudget struct {
	tokens  float64
	updated time.Time
}

func (b *retryBudget) addRequest(now time.Time) {
	b.refill(now)
	b.tokens = min(b.tokens+retryBudgetRatio, retryBudgetMax)
}

func (b *retryBudget) refill(now time.Time) {
	if b.updated.IsZero() {
		b.tokens = retryBudgetReserve
	} else if b.tokens < retryBudgetReserve {
		b.tokens = min(b.tokens+retryBudgetRate*now.Sub(b.updated).Seconds(), retryBudgetReserve)
	}
	b.updated = now
}

// TrySpendRetryBudget reports whether a request may be retried. If so, it reduces the budget.
func (d *Dispatcher) TrySpendRetryBudget() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.retryBudget.refill(time.Now())
	if d.retryBudget.tokens < 1 {
		return false
	}
	d.retryBudget.tokens--
	return true
}

// ReserveBufferBytes changes the number of buffered bytes by delta. It returns an
// error, and changes nothing, if they would exceed HoldBytes.
func (d *Dispatcher) ReserveBufferBytes(delta int) error {
	if n := d.buffered.Add(int64(delta)); delta > 0 && n > d.registry.cfg.HoldBytes {
		d.buffered.Add(-int64(delta))
		return functionError(d.ref, ReasonBodyBufferFull, "the bodies of waiting requests exceed %d bytes", d.registry.cfg.HoldBytes)
	}
	return nil
}
