package fleet

import (
	"container/heap"
	"context"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/weir-run/weir/internal/base/function"
)

// Defaults of a Prober.
const (
	// DefaultProbeInterval is short compared with the start of any container.
	DefaultProbeInterval = 25 * time.Millisecond
	// DefaultRecheckInterval is how long it takes to notice that a pod is full or dead if
	// no request finds out.
	DefaultRecheckInterval = 5 * time.Second
	// DefaultProbeTimeout is long enough for a pod that has no CPU for a moment.
	DefaultProbeTimeout = 2 * time.Second
	// DefaultMaxConcurrentProbes limits the file descriptors and goroutines of probes.
	DefaultMaxConcurrentProbes = 512
)

// SlotWaitProbeInterval is the pause between two probes of a full pod while requests wait. Only a probe shows
// that another gateway or a direct client has released a slot.
const SlotWaitProbeInterval = 50 * time.Millisecond

const (
	// firstProbeInterval is the first pause, because a pod often serves a few milliseconds after
	// it got its address. After about 15 probes the pause has grown to Interval.
	firstProbeInterval = 5 * time.Millisecond
	// urgentProbePeriod is how long a pod that does not start is in the class urgent.
	urgentProbePeriod = 10 * time.Second
	// urgentProbeTimeout is short because the first SYN to a new address may be lost, and the
	// kernel repeats it only after a second. It no longer applies once a fwatchdog has responded.
	urgentProbeTimeout = 500 * time.Millisecond
	// A full pod is probed after minFullPodProbeInterval, then less and less often until the
	// pause is maxFullPodProbeInterval, or SlotWaitProbeInterval.
	minFullPodProbeInterval = 10 * time.Millisecond
	maxFullPodProbeInterval = time.Second
	// After maxFastProbesOnShortage probes a pod that lacks a resource is probed less often,
	// because the shortage may never end.
	maxFastProbesOnShortage = 200
	// minProbePause is the minimum pause between two probes of a pod, even if many requests fail.
	minProbePause = 10 * time.Millisecond
	// noWatchdogRecheckInterval is how often a pod that is only assumed to have no fwatchdog is probed: it may be a
	// watchdog. The pause doubles while it hangs up, as PostgreSQL does, which logs each probe.
	noWatchdogRecheckInterval = time.Minute
	maxBackoffDoublings       = 10
	// maxDiscardedResults is how many consecutive results are discarded because a request found
	// something else during the probe.
	maxDiscardedResults = 2
)

// Prober determines the status of pods. At first it probes a new pod often, then less and
// less often until the pod has started. A pod with a free slot is rechecked every few seconds.
// Fields that are zero have their defaults. A Prober belongs to one Fleet.
type Prober struct {
	Log *slog.Logger
	// Interval is the pause between two probes of a new pod. In the first 200 ms it is
	// shorter. It grows to ten times this within 10 s, and to forty times within a minute.
	Interval time.Duration
	// RecheckInterval is the mean pause between two probes of a pod with a free slot. It is longer
	// if there are more than a thousand such pods (healthyPodProbesPerSecond).
	RecheckInterval time.Duration
	// Timeout limits one probe. For a new pod it is at most urgentProbeTimeout.
	Timeout time.Duration
	// MaxConcurrent limits the concurrent probes.
	MaxConcurrent int

	// probe makes one probe. Tests replace it; the default is probePod.
	probe func(context.Context, *probeRequest) probeResult

	mu        sync.Mutex // guards the fields below, and the probeState of all pods
	queues    [numClasses]probeQueue
	idleConns int // connections kept for the next probe
	wake      chan struct{}
	probes    sync.WaitGroup
	stopped   bool
	warnings  rate.Sometimes
}

// probeState is the Prober's state of one pod. Prober.mu guards it.
type probeState struct {
	phase     probePhase
	class     probeClass
	spokeHTTP bool
	index     int // in the heap of its phase
	// repeat: something changed while the pod was being probed.
	repeat bool
	// failures counts consecutive probes without a response, discarded the consecutive
	// results that were discarded.
	failures, discarded uint8
	attempts            uint32 // since the pod got into its class
	nextAt, lastAt      time.Time
	notStartedSince     time.Time // zero if the pod is started
	conn                *probeConn
	connectError        error // of the last probe, if it could not connect
	// unreachedSince is since when the provider has called the pod ready while no probe could connect, or nil.
	unreachedSince *time.Time
	hangUps        int // consecutive probes whose connection the pod has closed without a response
	// lag is the longest time that the pod has lately taken to say that it is full. It fades by an eighth with each probe.
	lag time.Duration
}

// slotWaitInterval is SlotWaitProbeInterval, or longer for a pod that responds slowly: it lacks CPU, which probes take from its requests.
func (s *probeState) slotWaitInterval() time.Duration {
	return min(max(SlotWaitProbeInterval, s.lag), maxFullPodProbeInterval)
}

// probePhase is where a pod is between two probes.
type probePhase uint8

const (
	phaseUnscheduled probePhase = iota // not probed until something changes
	phaseWaiting                       // until nextAt
	phaseDue                           // waits for a slot
	phaseProbing
	phaseRemoved
)

// probeClass is the reason why a pod is probed. Each class has its own slots and its own rate, so
// that no class delays another.
type probeClass uint8

const (
	// classUrgent pods are new or became unreachable, and respond quickly. Those with the fewest
	// attempts are probed first, so that new pods do not wait for pods that crash repeatedly.
	classUrgent probeClass = iota
	// classSlowPod pods have not started within urgentProbePeriod, or their probes time out.
	classSlowPod
	classFullPod
	classHealthyPod // started, with a free slot
	numClasses
)

// Rates are probes per second. A probe takes about 100 µs of CPU, including the pod's part.
// Without a limit, probes of many full pods would use a whole core.
const (
	urgentProbesPerSecond     = 10_000
	slowPodProbesPerSecond    = 1000
	fullPodProbesPerSecond    = 2000
	healthyPodProbesPerSecond = 200
	// 1/probeBurstDivisor of a second's probes may start at once.
	probeBurstDivisor = 20
)

// probeQueue has the pods of one class.
type probeQueue struct {
	waiting  podHeap // by time
	due      podHeap // by priority
	active   int
	slots    int
	rate     float64
	tokens   float64
	filledAt time.Time
}

func newProbeQueue(c probeClass, maxConcurrent int) probeQueue {
	// Half of all slots are for urgent pods: requests wait for them.
	q := probeQueue{slots: max(1, maxConcurrent/8)}
	switch c {
	case classUrgent:
		q.slots, q.rate = max(1, maxConcurrent/2), urgentProbesPerSecond
	case classSlowPod:
		q.slots, q.rate = max(1, maxConcurrent/4), slowPodProbesPerSecond
	case classFullPod:
		q.rate = fullPodProbesPerSecond
	case classHealthyPod:
		q.rate = healthyPodProbesPerSecond
	}
	q.waiting.less = func(a, b *probeState) bool { return a.nextAt.Before(b.nextAt) }
	q.due.less = func(a, b *probeState) bool {
		if c == classUrgent && a.attempts != b.attempts {
			return a.attempts < b.attempts
		}
		return a.nextAt.Before(b.nextAt)
	}
	return q
}

// run probes until ctx ends.
func (pr *Prober) run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	pr.mu.Lock()
	pr.init()
	pr.mu.Unlock()
	for {
		pr.mu.Lock()
		wait := pr.startDueProbes(ctx, time.Now())
		pr.mu.Unlock()
		timer.Reset(wait)
		select {
		case <-ctx.Done():
			pr.probes.Wait()
			pr.stop()
			return nil
		case <-timer.C:
		case <-pr.wake:
		}
	}
}

// init sets the defaults. Pods may be added before run. pr.mu is locked.
func (pr *Prober) init() {
	if pr.wake != nil {
		return
	}
	pr.wake = make(chan struct{}, 1)
	pr.warnings.Interval = time.Minute
	if pr.Log == nil {
		pr.Log = slog.New(slog.DiscardHandler)
	}
	pr.Interval = orDefault(pr.Interval, DefaultProbeInterval)
	pr.RecheckInterval = orDefault(pr.RecheckInterval, DefaultRecheckInterval)
	pr.Timeout = orDefault(pr.Timeout, DefaultProbeTimeout)
	pr.MaxConcurrent = orDefault(pr.MaxConcurrent, DefaultMaxConcurrentProbes)
	if pr.probe == nil {
		pr.probe = probePod
	}
	for c := range pr.queues {
		pr.queues[c] = newProbeQueue(probeClass(c), pr.MaxConcurrent)
	}
}

func orDefault[T int | time.Duration](v, def T) T {
	if v <= 0 {
		return def
	}
	return v
}

// stop closes all connections. Pods that are added later are not probed.
func (pr *Prober) stop() {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.stopped = true
	for c := range pr.queues {
		q := &pr.queues[c]
		for _, p := range slices.Concat(q.waiting.pods, q.due.pods) {
			pr.unschedule(p)
			pr.closeConn(p)
		}
	}
}

// probeSoon is called when a pod is new, when the provider's information has changed, and
// when a request has failed.
func (pr *Prober) probeSoon(p *Pod) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.init()
	s := &p.probe
	if pr.stopped || s.phase == phaseRemoved || p.Info().Addr == "" {
		return
	}
	if s.phase == phaseProbing {
		s.repeat = true
		return
	}
	before := *s
	s.attempts = 0
	now := time.Now()
	pr.schedule(p, now)
	switch {
	case s.class != classFullPod:
		pr.rescheduleEarlier(p, now)
	case before.class == classFullPod && before.phase != phaseUnscheduled:
		// The pod has just reported that it is full. Further rejections must not postpone the
		// next probe.
		pr.rescheduleEarlier(p, before.nextAt)
	}
	pr.wakeScheduler()
}

func (pr *Prober) recheckIfFull(p *Pod) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	s := &p.probe
	if t := s.lastAt.Add(s.slotWaitInterval()); s.class == classFullPod && t.Before(s.nextAt) {
		pr.rescheduleEarlier(p, t)
		pr.wakeScheduler()
	}
}

// rescheduleEarlier moves a pod's next probe forward to t, but keeps minProbePause. pr.mu is locked.
func (pr *Prober) rescheduleEarlier(p *Pod, t time.Time) {
	s := &p.probe
	if s.phase != phaseWaiting {
		return
	}
	if earliest := s.lastAt.Add(minProbePause); t.Before(earliest) {
		t = earliest
	}
	if t.Before(s.nextAt) {
		s.nextAt = t
		pr.queues[s.class].waiting.fix(s.index)
	}
}

// remove is called when a pod no longer exists.
func (pr *Prober) remove(p *Pod) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.init()
	active := p.probe.phase == phaseProbing
	pr.unschedule(p)
	p.probe.phase = phaseRemoved
	if !active { // otherwise the connection is closed after the probe
		pr.closeConn(p)
	}
}

func (pr *Prober) wakeScheduler() {
	select {
	case pr.wake <- struct{}{}:
	default:
	}
}

// startDueProbes starts the probes that are due, as far as slots and rates allow, and returns the
// time until the next one. pr.mu is locked.
func (pr *Prober) startDueProbes(ctx context.Context, now time.Time) (untilNextDue time.Duration) {
	next := time.Hour
	for c := range pr.queues {
		q := &pr.queues[c]
		for q.waiting.Len() > 0 && !q.waiting.pods[0].probe.nextAt.After(now) {
			p := q.waiting.remove(0)
			p.probe.phase = phaseDue
			q.due.push(p)
		}
		burst := q.rate / probeBurstDivisor
		q.tokens = min(burst, q.tokens+q.rate*now.Sub(q.filledAt).Seconds())
		q.filledAt = now
		for q.due.Len() > 0 && q.active < q.slots && q.tokens >= 1 {
			q.tokens--
			pr.start(ctx, q.due.remove(0), now)
		}
		if q.waiting.Len() > 0 {
			next = min(next, q.waiting.pods[0].probe.nextAt.Sub(now))
		}
		if q.due.Len() > 0 && q.active < q.slots {
			next = min(next, time.Duration((1-q.tokens)/q.rate*float64(time.Second))+time.Microsecond)
		}
	}
	return max(next, 0)
}

// start starts one probe. pr.mu is locked.
func (pr *Prober) start(ctx context.Context, p *Pod, now time.Time) {
	s := &p.probe
	pr.queues[s.class].active++
	s.phase, s.repeat, s.lastAt = phaseProbing, false, now
	s.attempts++
	if s.conn != nil {
		pr.idleConns--
	}
	r := &probeRequest{
		addr:        p.Info().Addr,
		conn:        s.conn,
		connectOnly: p.isTCPProbeOnly(),
		checksOnly:  !p.needsConnection(),
		keepAlive:   (s.class == classUrgent || s.class == classFullPod) && pr.idleConns+pr.activeProbes() < pr.MaxConcurrent,
		timeout:     pr.Timeout,
	}
	s.conn = nil
	if p.Status().Kind != KindWatchdog && !s.notStartedSince.IsZero() && now.Sub(s.notStartedSince) < urgentProbePeriod {
		r.timeout = min(r.timeout, urgentProbeTimeout)
	}
	pr.probes.Go(func() { pr.runProbe(ctx, p, r) })
}

// isTCPProbeOnly reports whether a pod must not get an HTTP probe. An application beside an observer may be
// a database, which would log it as an attack.
func (p *Pod) isTCPProbeOnly() bool {
	return p.Info().Observer != nil || p.Status().Kind == KindNoWatchdog && !p.Status().Assumed
}

// needsConnection reports whether a probe must connect to the pod's port. Databases log each connection without
// a login, and MySQL blocks a host after 100 of them. So where other evidence suffices, none is made to a pod
// that may be a database. pr.mu is locked.
func (p *Pod) needsConnection() bool {
	info, status := p.Info(), p.Status()
	if wasReadyOnUnreachableNode(info) {
		return true
	}
	if o := info.Observer; o != nil {
		unverified := o.AwaitPort != 0 && !(info.Ready && o.Awaits) // no probe shows that the application listens
		return status.State != PodStarted && (unverified || p.unreachable.Load())
	}
	return status.State != PodStarted || status.Kind != KindNoWatchdog || p.probe.spokeHTTP || status.Assumed && info.Checks == nil
}

func (pr *Prober) activeProbes() int {
	n := 0
	for c := range pr.queues {
		n += pr.queues[c].active
	}
	return n
}

// runProbe makes one probe and schedules the next one.
func (pr *Prober) runProbe(ctx context.Context, p *Pod, r *probeRequest) {
	out := pr.probe(ctx, r)
	if pr.runReadinessChecks(ctx, p, out) && out.response.badGateway() {
		// The application may have started since, and may be a fwatchdog.
		r.conn = out.conn
		out = pr.probe(ctx, r)
	}
	if out.outcome == outcomeLocalError && ctx.Err() == nil {
		pr.warn(out.err)
	}
	if ctx.Err() == nil && pr.acceptResult(p, &out) {
		pr.updateStatus(p, out)
	}
	pr.mu.Lock()
	defer pr.mu.Unlock()
	s := &p.probe
	pr.queues[s.class].active--
	s.lag -= s.lag / 8
	if out.outcome == outcomeNoResponse && s.class == classFullPod || out.response.status == http.StatusTooManyRequests {
		s.lag = max(s.lag, time.Since(s.lastAt)) // other probes may also wait for the handler's ready_path
	}
	s.conn = out.conn
	if s.conn != nil {
		pr.idleConns++
	}
	defer pr.wakeScheduler()
	if s.phase == phaseRemoved || ctx.Err() != nil {
		pr.closeConn(p)
		return
	}
	s.phase = phaseUnscheduled
	pr.schedule(p, time.Now())
	if s.repeat {
		pr.rescheduleEarlier(p, s.lastAt)
	}
}

// warn logs once a minute that this machine cannot make probes.
func (pr *Prober) warn(err error) {
	pr.warnings.Do(func() {
		pr.Log.Warn("cannot probe pods because weir's machine lacks resources; "+
			"raise the limit of open files or the range of local ports", "error", err)
	})
}

// acceptResult counts failures, and reports whether the result is valid. The result is invalid if a
// request has changed the pod's status during the probe, because that change is more recent.
func (pr *Prober) acceptResult(p *Pod, out *probeResult) (valid bool) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	s := &p.probe
	if s.repeat && s.discarded < maxDiscardedResults {
		s.discarded++
		return false
	}
	s.discarded = 0
	if out.outcome == outcomeLocalError {
		return false
	}
	if out.timeout || out.outcome == outcomeNoResponse {
		s.failures = min(s.failures, 254) + 1
	} else {
		s.failures = 0
	}
	out.failures = s.failures
	s.spokeHTTP = s.spokeHTTP || out.outcome == outcomeResponded
	if out.outcome == outcomeConnected {
		p.unreachable.Store(false)
	}
	if out.outcome == outcomeNoResponse && !out.timeout {
		s.hangUps++
	} else if out.outcome != outcomeSkipped {
		s.hangUps = 0
	}
	return true
}

func (pr *Prober) updateStatus(p *Pod, out probeResult) {
	if out.response.likeOfWatchdog {
		p.likeOfWatchdog.Store(true)
	}
	old := *p.Status()
	if out.outcome == outcomeNoResponse && p.entry.Function().Kind == function.KindProcess {
		old.Kind = KindWatchdog // a local replica always has a fwatchdog, so it only lacks CPU
	}
	p.updateStatus(func(s *PodStatus) {
		*s = statusAfterProbe(old, p.isAppReady(KindNoWatchdog), out)
		p.markStartingIfPermanent(s)
		if o := p.Info().Observer; o != nil {
			s.Assumed = o.BesideWatchdog && s.Kind == KindNoWatchdog
		}
		p.markUnreachableIfNotReady(s)
	})
	pr.mu.Lock()
	p.probe.connectError = out.err
	if out.outcome != outcomeUnreachable || !p.Info().Ready {
		p.probe.unreachedSince = nil
	} else if p.probe.unreachedSince == nil {
		p.probe.unreachedSince = new(time.Now())
	}
	pr.mu.Unlock()
	if s := p.Status(); s.State != old.State || s.Kind != old.Kind {
		pr.Log.Debug("pod status changed", "function", p.entry.Function().Ref.String(), "pod", p.Info().Name,
			"state", s.State.String(), "kind", s.Kind.String(), "maxInflight", s.MaxInflight)
	}
}

// schedule schedules a pod's next probe, if it needs one. pr.mu is locked.
func (pr *Prober) schedule(p *Pod, now time.Time) {
	s := &p.probe
	pr.unschedule(p)
	if p.State() == PodStarted {
		s.notStartedSince = time.Time{}
	} else if s.notStartedSince.IsZero() {
		s.notStartedSince = now
	}
	c, pause, needed := pr.nextProbe(p, now)
	if c != s.class {
		s.attempts = 0
	}
	// A connection is kept only if the next probe comes soon.
	if !needed || c == classHealthyPod || c == classSlowPod {
		pr.closeConn(p)
	}
	s.class = c
	if needed {
		s.nextAt, s.phase = now.Add(jitter(pause)), phaseWaiting
		pr.queues[c].waiting.push(p)
	}
}

// unschedule removes a pod from its heap. pr.mu is locked.
func (pr *Prober) unschedule(p *Pod) {
	s := &p.probe
	switch s.phase {
	case phaseWaiting:
		pr.queues[s.class].waiting.remove(s.index)
	case phaseDue:
		pr.queues[s.class].due.remove(s.index)
	default:
		return
	}
	s.phase = phaseUnscheduled
}

// nextProbe returns the class of a pod and the pause before its next probe. needed is false if
// the pod needs no probe until something changes. pr.mu is locked.
func (pr *Prober) nextProbe(p *Pod, now time.Time) (c probeClass, pause time.Duration, needed bool) {
	state, status, info := p.State(), p.Status(), p.Info()
	switch {
	case state == PodStopping:
		return classHealthyPod, 0, false
	case p.probe.hangUps > 0 && status.Kind == KindUnknown && info.Checks != nil && info.Checks.Awaited != "":
		return classHealthyPod, 0, false // the pod does not speak HTTP, and cannot start before the provider reports a change
	case state == PodStarting:
		return pr.nextProbeOfStarting(p, status, info, now)
	}
	return pr.nextProbeOfStarted(p, status, info)
}

// awaitsProvider reports whether only the provider can say when the pod becomes ready.
func awaitsProvider(status *PodStatus, info *function.Pod) bool {
	return status.Kind == KindNoWatchdog && !info.Ready && !wasReadyOnUnreachableNode(info) && !ownChecksDecideReadiness(info)
}

func (pr *Prober) nextProbeOfStarting(p *Pod, status *PodStatus, info *function.Pod, now time.Time) (c probeClass, pause time.Duration, needed bool) {
	if awaitsProvider(status, info) {
		return classHealthyPod, 0, false
	}
	age := now.Sub(p.probe.notStartedSince)
	// A probe that times out occupies a slot until then, which must not delay urgent pods.
	if age >= urgentProbePeriod || p.probe.failures > 0 || p.lastChecksTimedOut() {
		return classSlowPod, pr.probeInterval(age), true
	}
	return classUrgent, pr.probeInterval(age), true
}

func (pr *Prober) nextProbeOfStarted(p *Pod, status *PodStatus, info *function.Pod) (c probeClass, pause time.Duration, needed bool) {
	responds, hasChecks := p.probe.failures == 0, info.Checks != nil
	switch {
	case !hasChecks && !p.needsConnection():
		return classHealthyPod, 0, false
	case responds && status.Condition > ConditionNormal:
		return classFullPod, pr.pauseOfFull(p, status), true
	case status.HasFreeSlot && info.Asleep:
		return classHealthyPod, 0, false
	case awaitsProvider(status, info): // the provider's information changed during the probe
		return classUrgent, 0, true
	case responds && status.HasFreeSlot && hasChecks:
		return classHealthyPod, min(pr.RecheckInterval, readinessRecheckInterval), true
	case status.Assumed && !hasChecks && !wasReadyOnUnreachableNode(info):
		doublings := min(max(0, p.probe.hangUps-assumeNoWatchdogAfter), maxBackoffDoublings)
		return classHealthyPod, max(pr.RecheckInterval, noWatchdogRecheckInterval<<doublings), true
	case !responds:
		return classSlowPod, 10 * pr.Interval, true
	case status.HasFreeSlot:
		return classHealthyPod, pr.RecheckInterval, true
	}
	return classFullPod, pr.pauseOfFull(p, status), true
}

// pauseOfFull returns the pause for a started pod that responds, but is full or has a Condition.
func (pr *Prober) pauseOfFull(p *Pod, status *PodStatus) time.Duration {
	s := &p.probe
	pause := min(max(minFullPodProbeInterval<<min(s.attempts, 8), s.lag), maxFullPodProbeInterval)
	switch {
	case !p.entry.HasSlotWaiters():
		return pause
	case status.Condition == ConditionRestarting:
		return min(pause, s.slotWaitInterval())
	case status.Condition > ConditionNormal:
		return pause
	case status.LacksResources && s.attempts > maxFastProbesOnShortage:
		return 10 * pr.Interval
	}
	return min(pause, s.slotWaitInterval())
}

// probeInterval returns the time between two probes of a pod that has not started since
// age. It is a fraction of age, within limits: with the default Interval, it grows from 5
// to 25 ms in the first 200 ms, to 250 ms within 10 s, and to 1 s within a minute.
func (pr *Prober) probeInterval(age time.Duration) time.Duration {
	if age < urgentProbePeriod {
		short := min(max(firstProbeInterval, age/8), pr.Interval)
		return min(max(short, age/40), 10*pr.Interval)
	}
	return min(max(10*pr.Interval, age/60), 40*pr.Interval)
}

// jitter returns d ± 20 %.
func jitter(d time.Duration) time.Duration {
	if d <= 0 {
		return 0
	}
	return d*4/5 + rand.N(d*2/5+1)
}

// closeConn closes the connection that was kept for the next probe. pr.mu is locked.
func (pr *Prober) closeConn(p *Pod) {
	if c := p.probe.conn; c != nil {
		p.probe.conn = nil
		pr.idleConns--
		_ = c.Close()
	}
}

// podHeap is a heap of pods that know their index.
type podHeap struct {
	pods []*Pod
	less func(a, b *probeState) bool
}

func (h *podHeap) push(p *Pod)           { heap.Push(h, p) }
func (h *podHeap) remove(index int) *Pod { return heap.Remove(h, index).(*Pod) }
func (h *podHeap) fix(index int)         { heap.Fix(h, index) }

// Len, Less, Swap, Push and Pop implement heap.Interface.
func (h *podHeap) Len() int           { return len(h.pods) }
func (h *podHeap) Less(i, j int) bool { return h.less(&h.pods[i].probe, &h.pods[j].probe) }

func (h *podHeap) Swap(i, j int) {
	h.pods[i], h.pods[j] = h.pods[j], h.pods[i]
	h.pods[i].probe.index, h.pods[j].probe.index = i, j
}

func (h *podHeap) Push(p any) {
	p.(*Pod).probe.index = len(h.pods)
	h.pods = append(h.pods, p.(*Pod))
}

func (h *podHeap) Pop() any {
	last := len(h.pods) - 1
	p := h.pods[last]
	h.pods[last] = nil
	h.pods = h.pods[:last]
	return p
}
