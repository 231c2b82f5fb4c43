package main

import (
	"slices"
	"time"
)

// faultKind is something that goes wrong around a function.
type faultKind string

const (
	noNode         faultKind = "no node"         // new pods are not scheduled
	badImage       faultKind = "bad image"       // new pods cannot pull their image
	crashAtStart   faultKind = "crash at start"  // a handler exits in place of becoming ready
	hangAtStart    faultKind = "hang at start"   // a handler neither becomes ready nor exits
	deadDependency faultKind = "dead dependency" // the gateway holds all requests and calls back
	hungHandler    faultKind = "hung handler"    // no request gets a response
	eviction       faultKind = "eviction"        // all pods are replaced when it begins
	noMetrics      faultKind = "no metrics"      // the counters of the pods cannot be read
)

const (
	// The kubelet restarts a container at once after its first crash, and then after a delay that doubles.
	firstBackOff, maxBackOff = 10 * time.Second, 5 * time.Minute
	// abandonedTime is how long fwatchdog lets an abandoned request keep its slot.
	abandonedTime = 5 * time.Minute
	imageFailure  = "ErrImagePull"
	// forever is the end of a fault that nobody repairs.
	forever = 1000 * time.Hour
)

type fault struct {
	kind     faultKind
	from, to time.Duration
}

// has reports whether a fault of this kind is present.
func (s *simulation) has(kind faultKind) bool {
	return slices.ContainsFunc(s.faults, func(f fault) bool { return f.kind == kind && f.from <= s.now && s.now < f.to })
}

// startFaults schedules the faults that are events. The others take effect through has.
func (s *simulation) startFaults() {
	for _, f := range s.faults {
		if f.kind != eviction {
			continue
		}
		s.events.add(f.from, func() {
			replicas := s.replicas
			s.scale(0)
			s.scale(replicas)
		})
	}
}

// advance takes the next step of a pod's start after a delay, unless the pod has been deleted.
func (s *simulation) advance(p *pod, delay time.Duration, step func(*pod)) {
	s.after(delay, func() {
		if !p.stopping {
			step(p)
			s.revision++
		}
	})
}

// schedule runs a pod as soon as it has a node and an image.
func (s *simulation) schedule(p *pod) {
	switch {
	case !p.hasNode && s.has(noNode):
		s.advance(p, time.Second, s.schedule)
	case s.has(badImage):
		p.hasNode = true
		p.failure = imageFailure
		s.advance(p, firstBackOff, s.schedule)
	default:
		p.hasNode = true
		s.runContainer(p)
	}
}

func (s *simulation) runContainer(p *pod) {
	p.failure = ""
	p.exited = false
	p.runningSince = s.now
	s.advance(p, s.watchdogStartup, func(p *pod) { p.responds = true })
	s.advance(p, p.startup, s.finishStart)
}

func (s *simulation) finishStart(p *pod) {
	switch {
	case s.has(hangAtStart):
		s.advance(p, time.Second, s.finishStart)
	case s.has(crashAtStart):
		s.crash(p)
	default:
		p.started = true
		s.dispatch()
	}
}

func (s *simulation) crash(p *pod) {
	p.exited = true
	p.crashes++
	backOff := time.Second
	if p.crashes > 1 {
		p.failure = "CrashLoopBackOff"
		backOff = min(firstBackOff<<min(p.crashes-2, 5), maxBackOff)
	}
	s.advance(p, backOff, s.runContainer)
}

// hang lets the client of a running request give up. The request keeps its slot for abandonedTime.
func (s *simulation) hang(p *pod, r request) {
	s.after(max(0, r.at+s.patience-s.now), func() {
		p.abandoned++
		s.running.add(s.now, -1)
		s.lastEnd = s.clock()
		s.continueClient()
		s.after(abandonedTime, func() {
			p.abandoned--
			s.freeSlot(p)
		})
	})
}

// awaitsDependency reports whether the gateway holds work back. It looks for the dependency once a pod has started.
func (s *simulation) awaitsDependency() bool {
	return s.has(deadDependency) && s.readyPods() > 0
}
