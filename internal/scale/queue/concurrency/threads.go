package concurrency

import (
	"cmp"
	"math"
	"time"
)

// A function may run as many calls as give it threadsPerProcessor runnable threads for each processor. Only its own threads count,
// so two functions share the processors, and a function that waits is not held for others that compute.
//
// Some threads run however many calls there are, such as those of a model server that works in batches. Fewer calls would only get
// less done. So a server is now and then given twice the calls, and threads whose number does not follow are left out.

const (
	// threadsPerProcessor is 2 also for long calls that only compute, although they share a cache. With 1, processors are idle at
	// the end of a batch, and in the waits that the samples miss.
	threadsPerProcessor = 2
	// busyShare is the share of their time from which processors count as busy.
	busyShare = 0.9
	// maxGapShare is the idle share of the processors above which the number of calls is not lowered.
	maxGapShare = 0.02
	// Samples count for 1/memoryDivisor of the backlog's age, up to maxMemory. So calls that only wait reach their number within
	// half a second, but a later pause in the work starts no flood.
	memoryDivisor = 4
	maxMemory     = 3 * time.Second
	// There are samplesPerMemory in that time. They are at least minSampleInterval apart, and take at most 1/sampleCostFactor of the time.
	samplesPerMemory  = 4
	minSampleInterval = 50 * time.Millisecond
	maxSampleInterval = maxMemory / samplesPerMemory
	sampleCostFactor  = 10
	// settleTime is the age of a backlog from which the estimate is good enough to start pods for.
	settleTime = 2 * time.Second
	// Two windows of windowSamples are compared if one has minCallFactor times the calls of the other. A trial lasts for one window.
	windowSamples = 5
	minCallFactor = 1.4
	maxTrialPause = 20 * time.Second
	// maxFailures is how many failed samples in a row an estimate outlasts.
	maxFailures = 4
)

// Sample describes some or all replicas of a function at one moment.
type Sample struct {
	// Threads of the handlers have one of the Processors, or wait for one.
	Threads, Processors int
	// Calls run in these replicas. Replicas is their number if they share the processors.
	Calls, Replicas int
	// OwnProcesses means that each call has its own process, and that there is no other.
	OwnProcesses bool
	// Failed means that the threads could not be counted.
	Failed bool
}

// threadEstimate estimates how many runnable threads a call adds. Its numbers of threads and calls are per processor.
type threadEstimate struct {
	unknown, settled bool
	failures         int // in a row
	// perCall is a moving average, and counts as 1 before the first sample. idle is that of the processors' idle share.
	perCall, idle float64
	// fixed is how many threads run regardless of the calls.
	fixed         float64
	doneGuessing  bool
	raisedGuesses int

	backlogSince, sampledAt time.Time
	cost                    time.Duration // of the last sample

	window, lastWindow sampleWindow
	inTrial            bool
	nextTrial          time.Time
}

// sampleWindow has the sums of consecutive samples.
type sampleWindow struct {
	samples              int
	threads, calls, peak float64
	ownProcesses         bool
}

func (t *threadEstimate) callsFor(processors int) int {
	calls := max(minCalls, math.Round(float64(processors)*max(1, threadsPerProcessor/cmp.Or(t.perCall, 1))))
	if t.inTrial {
		calls *= 2
	}
	return int(min(calls, Unlimited))
}

// usefulReplicas returns how many replicas like the started ones would keep the processors busy.
func (t *threadEstimate) usefulReplicas(started int) int {
	if t.lastWindow.ownProcesses {
		return Unlimited // such a replica only has slots, and callsFor decides how many are needed
	}
	return int(math.Round(float64(started) / max(1-t.idle, 1e-3)))
}

func (t *threadEstimate) backlogAge() time.Duration {
	return t.sampledAt.Sub(cmp.Or(t.backlogSince, t.sampledAt))
}

func (t *threadEstimate) memory() time.Duration { return min(t.backlogAge()/memoryDivisor, maxMemory) }

func (t *threadEstimate) nextSample(hasBacklog bool) time.Time {
	if !hasBacklog || t.unknown {
		return t.sampledAt.Add(maxSampleInterval)
	}
	interval := max(minSampleInterval, t.memory()/samplesPerMemory)
	if !t.window.mayHaveFixedThreads() { // threads that spin make a sample slow, and would put off their own trial
		interval = max(interval, sampleCostFactor*t.cost)
	}
	return t.sampledAt.Add(min(interval, maxSampleInterval))
}

// addFailure keeps the estimate, unless the threads cannot be counted at all.
func (t *threadEstimate) addFailure(now time.Time) {
	t.sampledAt = now
	t.failures++
	hasEstimate := t.perCall > 0
	if t.failures > maxFailures {
		t.unknown = true
	}
	if t.failures > 1 && !hasEstimate {
		t.unknown = true
	}
}

// add adds a sample without leftOut of its calls, which are taken to have one thread each.
func (t *threadEstimate) add(now time.Time, s Sample, leftOut float64, hasBacklog bool) {
	if s.Failed {
		t.addFailure(now)
		return
	}
	// The limit at most doubles with each sample. At the start of a batch, it does so whenever all calls wait.
	kept := max(0.5, math.Exp(-float64(now.Sub(t.sampledAt))/float64(max(1, t.memory()))))
	if s.Threads == 0 && t.backlogAge() < maxMemory {
		kept = 0.5
	}
	isFirst := t.sampledAt.IsZero() // the calls have only just been sent
	t.sampledAt = now
	if s.Processors > 0 { // or no pod was asked
		t.unknown, t.failures = false, 0
	}
	if isFirst || float64(s.Calls) <= leftOut {
		return
	}
	threads, calls := float64(s.Threads)/float64(s.Processors), float64(s.Calls)/float64(s.Processors)
	t.guessFixed(threads, calls, s)
	if threads < 1 { // a processor is idle, so these calls are not too many, however much they computed when they started
		t.perCall = min(t.perCall, threadsPerProcessor/calls)
	}
	// A sample asks for at least half of its calls. Interpreters that start together and then wait leave idle gaps, and fewer
	// calls would only widen these.
	leftOut /= float64(s.Processors)
	added := min(max(0, threads-max(t.fixed, leftOut)), 2*threadsPerProcessor)
	if t.idle > maxGapShare {
		added = min(added, threadsPerProcessor)
	}
	t.perCall = max(1e-6, kept*cmp.Or(t.perCall, 1)+(1-kept)*added/(calls-leftOut))
	t.idle = kept*t.idle + (1-kept)*max(0, 1-threads)
	if !hasBacklog { // a few calls that wait say little about the next batch, so allow only twice their number
		t.perCall, t.backlogSince, t.inTrial = max(t.perCall, min(1, threadsPerProcessor/(2*calls))), time.Time{}, false
		t.settled = t.settled && t.idle < 1-busyShare
		return
	}
	t.backlogSince = cmp.Or(t.backlogSince, now)
	t.settled = t.settled || t.backlogAge() >= settleTime
	w := t.window
	t.window = sampleWindow{w.samples + 1, w.threads + threads, w.calls + calls, max(w.peak, threads), w.ownProcesses || s.OwnProcesses}
	if t.window.samples == windowSamples {
		t.endWindow(now)
	}
}

// guessFixed takes the threads of a server's first calls for fixed, until more calls bring more threads.
func (t *threadEstimate) guessFixed(threads, calls float64, s Sample) {
	switch {
	case t.doneGuessing:
	case !s.OwnProcesses && calls <= threadsPerProcessor:
		t.fixed = max(t.fixed, threads)
	case !s.OwnProcesses && s.Replicas > 1 && t.raisedGuesses < s.Replicas: // each replica may start its threads at another moment
		if threads > t.fixed+1 {
			t.fixed, t.raisedGuesses = threads, t.raisedGuesses+1
			t.window, t.lastWindow = sampleWindow{}, sampleWindow{}
		}
	case s.OwnProcesses || threads > minCallFactor*t.fixed:
		t.fixed, t.doneGuessing = 0, true
	}
}

// endWindow finds out whether the threads follow the calls, and begins or ends a trial.
func (t *threadEstimate) endWindow(now time.Time) {
	few, many := t.lastWindow, t.window
	if few.calls > many.calls {
		few, many = many, few
	}
	if few.mayHaveFixedThreads() && many.mayHaveFixedThreads() && many.calls >= minCallFactor*few.calls {
		t.fixed, t.doneGuessing = 0, true
		if many.threads/few.threads-1 < (many.calls/few.calls-1)/3 { // they have grown by less than a third of what the calls have
			t.fixed, t.perCall = min(few.peak, many.peak), t.perCall/2
		}
	}
	if t.inTrial {
		t.nextTrial = now.Add(min(t.backlogAge(), maxTrialPause))
	}
	t.inTrial = t.window.mayHaveFixedThreads() && now.After(t.nextTrial)
	t.lastWindow, t.window = t.window, sampleWindow{}
}

func (w sampleWindow) mayHaveFixedThreads() bool {
	return !w.ownProcesses && w.threads > float64(w.samples)
}
