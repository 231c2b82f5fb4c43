package limiter

import "time"

// Auto is another name for AutoLimit.
//
// Deprecated: Use AutoLimit.
type Auto = AutoLimit

// NewAuto calls NewAutoLimit.
//
// Deprecated: Use NewAutoLimit.
func NewAuto(l *Limiter, highest int) *AutoLimit { return NewAutoLimit(l, highest) }

// Timeout calls ObserveTimeout.
//
// Deprecated: Use ObserveTimeout.
func (a *AutoLimit) Timeout() { a.ObserveTimeout() }

// Waited calls ObserveWait.
//
// Deprecated: Use ObserveWait.
func (a *AutoLimit) Waited(d time.Duration) { a.ObserveWait(d) }

// Other names for the causes of a Change.
const (
	// Deprecated: Use CauseTryHigher.
	More = CauseTryHigher
	// Deprecated: Use CauseTryLower.
	Less = CauseTryLower
	// Deprecated: Use CauseRevert.
	Back = CauseRevert
	// Deprecated: Use CauseGuard.
	Guarded = CauseGuard
)

// ErrOver is the same error as ErrNotAllowed.
//
// Deprecated: Use ErrNotAllowed.
var ErrOver = ErrNotAllowed

// guardTripped asks GuardTripped and Tripped.
func (a *AutoLimit) guardTripped() bool {
	return a.GuardTripped != nil && a.GuardTripped() || a.Tripped != nil && a.Tripped()
}

// notify passes a change to OnChange and Changed.
func (a *AutoLimit) notify(c Change) {
	c.Took = c.Duration
	if a.OnChange != nil {
		a.OnChange(c)
	}
	if a.Changed != nil {
		a.Changed(c)
	}
}
