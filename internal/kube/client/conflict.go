package client

import (
	"time"

	"k8s.io/apimachinery/pkg/util/resourceversion"
)

const (
	// ConflictTimeout is how long a write is repeated because others change the object at the same time.
	ConflictTimeout = 5 * time.Second
	// attemptsAfterTimeout are made after that time, because a slow API server may have used it up.
	attemptsAfterTimeout = 3
)

// ConflictRetries limits how often a write is repeated after conflicts.
type ConflictRetries struct {
	start time.Time
	late  int
}

// NewConflictRetries is called before the first attempt.
func NewConflictRetries() *ConflictRetries { return &ConflictRetries{start: time.Now()} }

// Allow is called after a conflict, and reports whether to try again.
func (r *ConflictRetries) Allow() (retry bool) {
	if time.Since(r.start) > ConflictTimeout {
		r.late++
	}
	return r.late <= attemptsAfterTimeout
}

// IsNewerVersion compares two resource versions of an object. It returns false if one of
// them is not a number.
func IsNewerVersion(a, b string) bool {
	order, err := resourceversion.CompareResourceVersion(a, b)
	return err == nil && order > 0
}
