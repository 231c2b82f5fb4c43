package restart

import "time"

const (
	// retryTime is how long a version may fail before weir gives it up. The delays allow three attempts in that time.
	// It is shorter than the time after which requests fail that wait for a missing program.
	retryTime = failingDelay
	// MinPatience is how long a start may take at least, also if requests are not held for that long.
	MinPatience = 30 * time.Second
	// maxRebuildTime ends the wait for a command that keeps working, because it may restart a crashing server without a pause.
	maxRebuildTime = 10 * time.Minute
)

// Clock measures a wait without the time in which the command works, as a compiler does. The zero value has not begun.
type Clock struct {
	began, sampled time.Time
	quiet          time.Duration
}

// HasBegun reports whether there has been a sample.
func (c *Clock) HasBegun() bool { return !c.began.IsZero() }

// HasRunOut takes a sample, and reports whether the patience is used up.
func (c *Clock) HasRunOut(now time.Time, works bool, patience time.Duration) bool {
	if !c.HasBegun() {
		c.began, c.sampled = now, now
	}
	if c.quiet >= patience || now.Sub(c.began) >= max(patience, maxRebuildTime) {
		return true
	}
	if !works {
		c.quiet += now.Sub(c.sampled)
	}
	c.sampled = now
	return false
}

// Trial follows a process that has not been ready yet, while its function has another version to start.
type Trial struct{ start, missingProgram Clock }

// Sample is the state of that process at one moment.
type Sample struct {
	At time.Time
	// Patience is how long its start may take.
	Patience time.Duration
	// Works: one of its threads runs, or waits for a processor.
	Works           bool
	ProgramMissing  bool
	LacksDependency bool
}

// Stall is why a version is given up although its process runs.
type Stall uint8

const (
	NoStall Stall = iota
	ProgramStaysMissing
	NeverReady
)

// Judge takes the next sample.
func (t *Trial) Judge(s Sample) Stall {
	switch {
	case s.LacksDependency: // it may be waiting for that
		t.start = Clock{}
	case s.ProgramMissing && t.missingProgram.HasRunOut(s.At, s.Works, retryTime):
		return ProgramStaysMissing
	case t.start.HasRunOut(s.At, s.Works, s.Patience):
		return NeverReady
	}
	return NoStall
}
