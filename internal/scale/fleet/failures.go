package fleet

import "time"

const (
	// FailureWindow is how far Failures reach back from the last request.
	FailureWindow = time.Minute
	// failureBucketWidth is the resolution of the window, which may be longer by this much.
	failureBucketWidth = 10 * time.Second
	// A handler hangs if hangClients in turn have each waited hangPatience for it in vain, and no request has ended otherwise.
	// Clients that only start a job leave sooner, and a browser drops all its requests at once.
	hangClients  = 3
	hangPatience = 5 * time.Second
)

// Failures counts the requests that have ended in the FailureWindow up to the last one. The window does not
// move without requests, so a function that has failed does not look healthy just because it is idle.
type Failures struct {
	Requests    int       `json:"requests"`
	Failed      int       `json:"failed"`
	LastRequest time.Time `json:"lastRequest,omitzero"`
	// SucceededSince counts the requests that have succeeded after LastFailure.
	LastFailure    time.Time `json:"lastFailure,omitzero"`
	SucceededSince int       `json:"succeededSince,omitempty"`
	// LeftDuringStart counts the requests that were not run because their client left while the function was starting. It
	// has no window, so that the requests after the start do not hide them.
	LeftDuringStart     int       `json:"leftDuringStart,omitempty"`
	LastLeftDuringStart time.Time `json:"lastLeftDuringStart,omitzero"`
}

// FailureLog records Failures. The zero value is empty.
type FailureLog struct {
	steps [FailureWindow/failureBucketWidth + 1]failureCounts // a ring
	last  time.Time

	lastFailure    time.Time
	succeededSince int

	// gaveUp counts the clients for hangClients. The last of them has left at gaveUpAt.
	gaveUp   int
	gaveUpAt time.Time

	leftDuringStart     int
	lastLeftDuringStart time.Time
}

type failureCounts struct {
	step             int64
	requests, failed int
}

func bucketOf(t time.Time) int64 { return t.Unix() / int64(failureBucketWidth/time.Second) }

// Add counts requests that have just ended, and those of them that have failed.
func (l *FailureLog) Add(now time.Time, requests, failed int) {
	l.gaveUp = 0
	l.addOutcomes(now, requests, failed)
}

func (l *FailureLog) addOutcomes(now time.Time, requests, failed int) {
	l.count(now, requests, failed)
	if failed > 0 {
		l.lastFailure = now
		l.succeededSince = 0
	} else if !l.lastFailure.IsZero() {
		l.succeededSince += requests
	}
}

// AddUnanswered counts a request whose client has left after it had waited for the handler. It has neither failed nor
// succeeded, unless the handler hangs.
func (l *FailureLog) AddUnanswered(now time.Time, waited time.Duration) {
	if waited >= hangPatience && now.Add(-waited).After(l.gaveUpAt) {
		l.gaveUp++
		l.gaveUpAt = now
	}
	if l.gaveUp >= hangClients {
		l.addOutcomes(now, 1, 1)
	} else {
		l.count(now, 1, 0)
	}
}

func (l *FailureLog) count(now time.Time, requests, failed int) {
	step := bucketOf(now)
	counts := &l.steps[uint64(step)%uint64(len(l.steps))]
	if counts.step != step {
		*counts = failureCounts{step: step}
	}
	counts.requests += requests
	counts.failed += failed
	if now.After(l.last) {
		l.last = now
	}
}

// AddLeftDuringStart counts a request for Failures.LeftDuringStart. It also needs an AddUnanswered.
func (l *FailureLog) AddLeftDuringStart(now time.Time) {
	l.leftDuringStart++
	l.lastLeftDuringStart = now
}

// Read returns the sums of the window.
func (l *FailureLog) Read() Failures {
	f := Failures{LastRequest: l.last, LeftDuringStart: l.leftDuringStart, LastLeftDuringStart: l.lastLeftDuringStart}
	f.LastFailure = l.lastFailure
	f.SucceededSince = l.succeededSince
	expired := bucketOf(l.last) - int64(len(l.steps))
	for _, counts := range l.steps {
		if counts.step > expired {
			f.Requests += counts.requests
			f.Failed += counts.failed
		}
	}
	return f
}
