package local

// Beside its capacity.Phase, a reservation has the states in this file. They change independently of each other.

// admissionState is what a reservation waits for before its program may run.
//
//	           enqueue            admit
//	notWaiting ───────▶ queued ──────────▶ awaitingDependency ◀──▶ queuedAgain
//	    ▲                 │                        │
//	    ├─────────────────┘ admit, refuse, stop    │
//	    └──────────────────────────────────────────┘ the dependencies have started, the hold timeout, stop
//
// Only a sleeper awaits dependencies, and only a sleeper leaves the queue when it is refused. One that stops stays
// in the queue, because it wakes in order to save. From queuedAgain, the end of the wait for dependencies leads to queued.
type admissionState uint8

const (
	notWaiting         admissionState = iota
	queued                            // for its first start, or to wake
	awaitingDependency                // it is admitted, but fwatchdog has not been told yet
	queuedAgain                       // both, because fwatchdog has asked again during that wait
)

func (a *admissionState) isQueued() bool { return *a == queued || *a == queuedAgain }

func (a *admissionState) awaitsDependency() bool {
	return *a == awaitingDependency || *a == queuedAgain
}

func (a *admissionState) enqueue() {
	switch *a {
	case notWaiting:
		*a = queued
	case awaitingDependency:
		*a = queuedAgain
	}
}

func (a *admissionState) dequeue() {
	switch *a {
	case queued:
		*a = notWaiting
	case queuedAgain:
		*a = awaitingDependency
	}
}

// beginDependencyWait follows an admission. It changes nothing if that wait has begun already.
func (a *admissionState) beginDependencyWait() {
	if *a == notWaiting {
		*a = awaitingDependency
	}
}

func (a *admissionState) endDependencyWait() {
	switch *a {
	case awaitingDependency:
		*a = notWaiting
	case queuedAgain:
		*a = queued
	}
}

// startState is what a start or a wake-up still gets from the scheduler: a promise of memory while it grows, and
// protection from preemption until its first request.
//
//	          admit                   growthTime
//	settled ────────▶ warmingUp ───────────────────▶ awaitingRequest
//	                      │ stop, retry                    │ stop
//	                      ▼           growthTime           ▼
//	                   growing ──────────────────────▶  settled
//
// From every state, it reaches settled after its first request or firstRequestGrace, when it sleeps, and at an OOM kill.
type startState uint8

const (
	settled         startState = iota // no start is in progress
	warmingUp                         // it grows, and awaits its first request
	awaitingRequest                   // it has stopped growing
	growing                           // it expects no request
)

func (s *startState) grows() bool { return *s == warmingUp || *s == growing }

func (s *startState) awaitsFirstRequest() bool { return *s == warmingUp || *s == awaitingRequest }

func (s *startState) endGrowth() {
	switch *s {
	case warmingUp:
		*s = awaitingRequest
	case growing:
		*s = settled
	}
}

func (s *startState) endRequestWait() {
	switch *s {
	case warmingUp:
		*s = growing
	case awaitingRequest:
		*s = settled
	}
}

// startOutcome says whether the last start may still count as failed. A program may get ready long after it has settled.
//
//	              admit, unless it stops
//	outcomeKnown ───────────────────────▶ outcomePending
//	      ▲                                     │
//	      └─────────────────────────────────────┘ it is ready, it has ended, or others have caused its OOM kill
type startOutcome uint8

const (
	outcomeKnown   startOutcome = iota
	outcomePending              // it was admitted in order to serve, and has not been ready since
)

// handlerState says whether the Fleet's readiness counts. A sleeper stays ready there, so that it gets requests.
//
//	                  sleep
//	handlerPresent ─────────▶ handlerAway
//	      ▲                        │
//	      └────────────────────────┘ EventResumed, EventServing
type handlerState uint8

const (
	handlerPresent handlerState = iota // also during the first start
	handlerAway                        // it sleeps, or is on its way back
)

// wakeCause is why a sleeper asks for admission. fwatchdog reports it before it asks, and may change it at any time.
type wakeCause uint8

const (
	wakeOnDemand wakeCause = iota // after EventBackgroundStartEnded, and at first
	wakeToRetry                   // after EventBackgroundStart: it repeats a failed start, and no request waits for that
)

// preemptAnswer is fwatchdog's answer to ControlPreempt. It lasts until the next admission or preemption. EventInUse is
// none of these, because it ends the preemption of the whole function.
type preemptAnswer uint8

const (
	unanswered     preemptAnswer = iota
	answeredUnused               // also assumed for a fwatchdog that cannot be asked
)
