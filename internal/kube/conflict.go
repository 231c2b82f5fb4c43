package kube

import "time"

const (
	// conflictTimeout is how long a write is repeated because others change the object at the same time.
	conflictTimeout = 5 * time.Second
	// lateAttempts are made after that time, because a slow API server may have used it up.
	lateAttempts = 3
)

// conflictRetries limits how often a write is repeated after conflicts.
type conflictRetries struct {
	start time.Time
	late  int
}

func newConflictRetries() *conflictRetries { return &conflictRetries{start: time.Now()} }

// allow is called after a conflict, and reports whether to try again.
func (r *conflictRetries) allow() bool {
	if time.Since(r.start) > conflictTimeout {
		r.late++
	}
	return r.late <= lateAttempts
}
