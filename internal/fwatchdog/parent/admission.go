package parent

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// AdmissionError is the text of contract.ControlDenyAdmission.
type AdmissionError string

func (e AdmissionError) Error() string { return string(e) }

// WakeAdmission gets the permission for a sleeping handler to take its memory: from weir, or after weir's end by taking turns
// with its other replicas.
type WakeAdmission struct {
	asks    atomic.Bool
	answers chan error
	alone   chan struct{} // closed when weir has ended
	turns   wakeLock

	waiting atomic.Bool
	waited  atomic.Pointer[time.Time] // the end of the last wait
}

// NewWakeAdmission returns the WakeAdmission of the replica whose temporary directory is dir.
func NewWakeAdmission(dir string) *WakeAdmission {
	return &WakeAdmission{answers: make(chan error, 1), alone: make(chan struct{}), turns: openWakeLock(dir)}
}

// RequireApproval applies contract.ControlRequireAdmission.
func (r *WakeAdmission) RequireApproval() { r.asks.Store(true) }

// Resolve makes Await return err.
func (r *WakeAdmission) Resolve(err error) {
	select {
	case r.answers <- err:
	default:
	}
}

// ParentExited makes Await use the wakeLock. Call it once.
func (r *WakeAdmission) ParentExited() { close(r.alone) }

// Await returns nil when the handler may run, and otherwise an AdmissionError or the error of ctx. One goroutine may use it.
func (r *WakeAdmission) Await(ctx context.Context) error {
	select {
	case <-r.alone:
	default:
		if !r.asks.Load() {
			return nil
		}
	}
	r.waiting.Store(true)
	defer func() {
		r.waited.Store(new(time.Now()))
		r.waiting.Store(false)
	}()
	select {
	case <-r.answers: // not to this question
	default:
	}
	Send(contract.Event{Kind: contract.EventAdmissionRequest})
	select {
	case err := <-r.answers:
		return err
	case <-r.alone:
		return r.turns.acquire(ctx)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// TimeSinceLastWait returns the time since Await has last waited, which is 0 while it does. It also works for nil, which never waits.
func (r *WakeAdmission) TimeSinceLastWait() time.Duration {
	if r == nil {
		return math.MaxInt64
	}
	if r.waiting.Load() {
		return 0
	}
	if end := r.waited.Load(); end != nil {
		return time.Since(*end)
	}
	return math.MaxInt64
}
