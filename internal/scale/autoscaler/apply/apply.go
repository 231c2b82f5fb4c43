// Package apply carries out the policy's decisions through the provider. It returns what has happened, and tells nobody.
package apply

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// writeTimeout limits one change of replicas, including its retries.
	writeTimeout = 10 * time.Second
	// maxConcurrentWrites limits the reductions in progress, and also the writes that change only pods.
	maxConcurrentWrites = 16
)

// Provider changes replicas.
type Provider interface {
	// Scale sets the replicas. It returns function.ErrConflict if the function
	// has changed since version. If a reduction has to wait, it calls function.CheckExpiry afterwards.
	Scale(ctx context.Context, ref function.Ref, replicas int, version string) error
	// Wake begins the idle time of handlers that hibernate anew, if the function has replicas.
	Wake(ctx context.Context, ref function.Ref, replicas int) error
	// ProtectPods tells the provider the deletion cost of each busy pod, by pod
	// name, so that scaling down deletes idle pods first. Those with function.DeletionCostStopFirst go even earlier.
	ProtectPods(ctx context.Context, ref function.Ref, busy map[string]int) error
	// IsLeader reports whether this instance is the one that scales functions.
	IsLeader() bool
}

// Config configures a Writer. The fields without a comment are those of autoscaler.Config.
type Config struct {
	Provider    Provider
	PrepareZero func(context.Context, function.Ref) (time.Time, error)
	DrainPods   func(ctx context.Context, ref function.Ref, names []string) error
	Wake        func(*fleet.Entry)
	Now         func() time.Time
	// HasRequests reports whether this gateway or the queue has requests for a function at this moment.
	HasRequests func(function.Ref) bool
}

// Writer writes Plans. It is safe for concurrent use.
type Writer struct {
	cfg Config
	// These have an element for each write in progress.
	reductions, marks chan struct{}
}

// NewWriter returns a Writer.
func NewWriter(cfg Config) *Writer {
	return &Writer{cfg: cfg, reductions: make(chan struct{}, maxConcurrentWrites), marks: make(chan struct{}, maxConcurrentWrites)}
}

// Result is what a Write has done.
type Result struct {
	// ScaledAt is zero unless the replicas were changed.
	ScaledAt time.Time
	Failures []Failure
	// MarkErr is why the unhealthy pods could not be marked, or nil.
	MarkErr error
}

// Failure is a step that the next Plan repeats.
type Failure struct {
	Action string
	Err    error
}

// write is one Plan in progress.
type write struct {
	cfg *Config
	*Plan
	result Result
}

// Write carries out a Plan, and updates the Progress that has made it. It skips a reduction that has waited too long for others.
func (w *Writer) Write(ctx context.Context, plan *Plan) Result {
	c := &write{cfg: &w.cfg, Plan: plan}
	var slots chan struct{}
	var giveUp <-chan time.Time
	switch d := plan.decision; {
	case d.Replicas < d.From:
		slots = w.reductions
		giveUp = time.After(maxReductionWait - w.cfg.Now().Sub(plan.began))
	case d.Replicas == d.From:
		slots = w.marks
	}
	if slots != nil {
		if !acquire(ctx, slots, giveUp) {
			return Result{}
		}
		defer func() { <-slots }()
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	plan.step(c, ctx)
	return c.result
}

// acquire takes a slot if one is free at once, or before giveUp and the end of ctx.
func acquire(ctx context.Context, slots chan<- struct{}, giveUp <-chan time.Time) (acquired bool) {
	select {
	case slots <- struct{}{}:
		return true
	default:
	}
	select {
	case slots <- struct{}{}:
		return true
	case <-giveUp:
	case <-ctx.Done():
	}
	return false
}

func (c *write) fail(action string, err error) {
	c.result.Failures = append(c.result.Failures, Failure{Action: action, Err: err})
}

// increase adds replicas. That comes first, because writes to pods share a rate limit with those of all reductions.
func (c *write) increase(ctx context.Context) {
	c.writeReplicas(ctx)
	if c.drain.remark {
		c.writeDrain(ctx)
	}
}

// writeReplicas changes the replicas. A conflict is not an error: the function was changed
// meanwhile, and the next evaluation takes that into account.
func (c *write) writeReplicas(ctx context.Context) (expired bool) {
	d := c.decision
	// If leadership is lost after this check, the new leader's write changes the
	// version, and this write fails with a conflict.
	if !c.cfg.Provider.IsLeader() {
		return false
	}
	err := function.CheckExpiry(ctx)
	if err == nil {
		err = c.cfg.Provider.Scale(ctx, c.fn.Ref, d.Replicas, c.fn.Version)
	}
	switch {
	case err == nil:
		c.result.ScaledAt = c.cfg.Now()
	case errors.Is(err, function.ErrExpired):
		return true
	case errors.Is(err, function.ErrConflict), errors.Is(err, function.ErrNotFound), errors.Is(err, function.ErrOldPodsRunning), ctx.Err() != nil:
	default:
		c.fail(fmt.Sprintf("scale from %d to %d", d.From, d.Replicas), err)
	}
	return false
}
