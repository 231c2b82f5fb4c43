package storage

// Health is the condition of a store.
type Health struct {
	// Unavailable is true if the store has not been usable for some seconds.
	Unavailable bool
	// Cause says why the store cannot be used, or is nil. It can be set before Unavailable is, and wraps ErrUnavailable.
	Cause error
	// Losses counts how often each stream has lost its data since the store was opened.
	Losses map[string]int
}

// HealthReporter is a Store that knows its condition.
type HealthReporter interface{ Health() Health }
