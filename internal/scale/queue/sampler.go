package queue

import (
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// threadSampler counts a function's threads for its concurrency.Controller while calls run.
type threadSampler struct{ busy atomic.Bool }

// sampleIfDue begins a count in the background. It returns when to call it again, or zero if the worker will be woken.
func (s *threadSampler) sampleIfDue(f *functionQueue, e *fleet.Entry, now time.Time) (again time.Time) {
	if f.q.cfg.SampleThreads == nil || e.Function().Spec.AsyncConcurrency > 0 || s.busy.Load() {
		return time.Time{}
	}
	hasBacklog := f.readyCount() > 0
	if !hasBacklog && f.running() <= 1 { // so that single calls cost nothing
		f.concurrency.ForgetSamples()
		return time.Time{}
	}
	if f.running() == 0 {
		return time.Time{}
	}
	if due := f.concurrency.NextSample(hasBacklog); due.After(now) {
		return due
	}
	s.busy.Store(true)
	f.q.goroutines.Go(func() {
		sample := f.q.cfg.SampleThreads(f.q.fetchCtx, e)
		f.concurrency.AddSample(now, time.Now(), sample, hasBacklog)
		mayScaleUp := sample.Threads < sample.Processors && e.Function().Replicas < e.Function().Spec.Max
		if mayScaleUp && f.waiting.Load() > 0 && f.q.cfg.TriggerScaling != nil {
			f.q.cfg.TriggerScaling(f.ref)
		}
		s.busy.Store(false)
		f.wake(false)
	})
	return time.Time{}
}
