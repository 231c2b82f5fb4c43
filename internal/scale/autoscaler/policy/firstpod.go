package policy

import "time"

// StartTimeout is how long a function without requests waits for its first pod before it is scaled
// to zero, unless zero-after is longer. It is enough for a new node, a large image and a model.
const StartTimeout = time.Hour

// firstPod makes the idle time begin when the first pod has started.
type firstPod struct {
	// awaited: no pod has run since the last activity. A pod that replaces an idle one is not awaited.
	awaited bool
	// startedAt is when the idle time last began for this reason, or 0.
	startedAt time.Duration
	// ranAt is the last evaluation with a started pod, if hasRun.
	ranAt  time.Duration
	hasRun bool
}

// observe begins the idle time again if the first pod has started. It does so only once
// after each activity, or a pod that restarts often would never be idle.
func (p *firstPod) observe(e *evaluation, idle *idleTime) {
	if e.Started <= 0 {
		p.awaited = !p.hasRun || idle.since >= p.ranAt
		return
	}
	isFirstSinceActivity := p.startedAt == 0 || idle.since > p.startedAt
	if p.awaited && isFirstSinceActivity {
		idle.since = e.at
		p.startedAt = e.at
	}
	p.awaited = false
	p.hasRun = true
	p.ranAt = e.at
}

// delaySleep waits for the first pod until StartTimeout, or as long as its startup probe allows. With a ZeroBlocker the
// function keeps its pods anyway, and its owner is told so after zero-after.
func (p *firstPod) delaySleep(e *evaluation) {
	mayStart := p.awaited && e.present > 0 && !e.Failing
	if !mayStart || !e.spec.ScaleToZero || e.ZeroBlocker.Blocks() {
		return
	}
	e.out.sleep.awaitsFirstPod = true
	e.out.IdleAfter = max(e.out.IdleAfter, StartTimeout)
	if e.StartupLeft > 0 {
		e.out.IdleAfter = max(e.out.IdleAfter, e.idle+e.StartupLeft)
	}
}
