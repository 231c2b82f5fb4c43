package room

// Beside its capacity.Phase, a reservation has the states in this file. They change independently of each other.

// admissionState is what a reservation waits for before its program may run.
//
//	           enqueue            admit
//	admissionNotWaiting ───────▶ queued ──────────▶ admissionAwaitingDependency ◀──▶ admissionQueuedAwaitingDependency
//	    ▲                 │                        │
//	    ├─────────────────┘ admit, refuse, stop    │
//	    └──────────────────────────────────────────┘ the dependencies have started, the hold timeout, stop
//
// Only a sleeper awaits dependencies, and only a sleeper leaves the queue when it is refused. One that stops stays
// in the queue, because it wakes in order to save. From admissionQueuedAwaitingDependency, the end of the wait for dependencies leads to queued.
type admissionState uint8

const (
	admissionNotWaiting               admissionState = iota
	admissionQueued                                  // for its first start, or to wake
	admissionAwaitingDependency                      // it is admitted, but fwatchdog has not been told yet
	admissionQueuedAwaitingDependency                // both, because fwatchdog has asked again during that wait
)

func (a *admissionState) isQueued() bool {
	return *a == admissionQueued || *a == admissionQueuedAwaitingDependency
}

func (a *admissionState) awaitsDependency() bool {
	return *a == admissionAwaitingDependency || *a == admissionQueuedAwaitingDependency
}

func (a *admissionState) enqueue() {
	switch *a {
	case admissionNotWaiting:
		*a = admissionQueued
	case admissionAwaitingDependency:
		*a = admissionQueuedAwaitingDependency
	}
}

func (a *admissionState) dequeue() {
	switch *a {
	case admissionQueued:
		*a = admissionNotWaiting
	case admissionQueuedAwaitingDependency:
		*a = admissionAwaitingDependency
	}
}

// beginDependencyWait follows an admission. It changes nothing if that wait has begun already.
func (a *admissionState) beginDependencyWait() {
	if *a == admissionNotWaiting {
		*a = admissionAwaitingDependency
	}
}

func (a *admissionState) endDependencyWait() {
	switch *a {
	case admissionAwaitingDependency:
		*a = admissionNotWaiting
	case admissionQueuedAwaitingDependency:
		*a = admissionQueued
	}
}

// warmupState is what a start or a wake-up still gets from the scheduler: a promise of memory while it grows, and
// protection from preemption until its first request.
//
//	          admit                   memoryGrowthTimeout
//	settled ────────▶ warmupGrowingAwaitingRequest ───────────────────▶ warmupAwaitingRequest
//	                      │ stop, retry                    │ stop
//	                      ▼           memoryGrowthTimeout           ▼
//	                   growing ──────────────────────▶  settled
//
// From every state, it reaches settled after its first request or firstRequestGrace, when it sleeps, and at an OOM kill.
type warmupState uint8

const (
	warmupDone                   warmupState = iota // no start is in progress
	warmupGrowingAwaitingRequest                    // it grows, and awaits its first request
	warmupAwaitingRequest                           // it has stopped growing
	warmupGrowing                                   // it expects no request
)

func (s *warmupState) isMemoryGrowing() bool {
	return *s == warmupGrowingAwaitingRequest || *s == warmupGrowing
}

func (s *warmupState) awaitsFirstRequest() bool {
	return *s == warmupGrowingAwaitingRequest || *s == warmupAwaitingRequest
}

func (s *warmupState) endGrowth() {
	switch *s {
	case warmupGrowingAwaitingRequest:
		*s = warmupAwaitingRequest
	case warmupGrowing:
		*s = warmupDone
	}
}

func (s *warmupState) endRequestWait() {
	switch *s {
	case warmupGrowingAwaitingRequest:
		*s = warmupGrowing
	case warmupAwaitingRequest:
		*s = warmupDone
	}
}

// startOutcome says whether the last start may still count as failed. A program may get ready long after it has settled.
//
//	              admit, unless it stops
//	startOutcomeKnown ───────────────────────▶ startOutcomePending
//	      ▲                                     │
//	      └─────────────────────────────────────┘ it is ready, it has ended, or others have caused its OOM kill
type startOutcome uint8

const (
	startOutcomeKnown   startOutcome = iota
	startOutcomePending              // it was admitted in order to serve, and has not been ready since
)

// handlerState says whether the Fleet's readiness counts. A sleeper stays ready there, so that it gets requests.
//
//	                  sleep
//	handlerAwake ─────────▶ handlerAsleepOrWaking
//	      ▲                        │
//	      └────────────────────────┘ EventResumed, EventServing
type handlerState uint8

const (
	handlerAwake          handlerState = iota // also during the first start
	handlerAsleepOrWaking                     // it sleeps, or is on its way back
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
	preemptUnanswered     preemptAnswer = iota
	preemptAnsweredUnused               // also assumed for a fwatchdog that cannot be asked
)
