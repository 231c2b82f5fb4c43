package queue

import (
	"container/list"
	"fmt"
	"sync"
	"time"
)

const (
	// New calls are rejected while those before them exceed maxSubmittedBytes, and one has waited for slowSubmission. So a burst
	// to a quick store passes, and calls that wait for room in one lane cannot reach the limit.
	maxSubmittedBytes = maxWaitingBytes * 3 / 2
	slowSubmission    = 2 * time.Second
	// submissionOverhead is about the memory of a request without its body.
	submissionOverhead = 16 << 10
)

var errTooManySubmissions = fmt.Errorf("%w: too many new calls already wait for it", ErrUnavailable)

// openSubmissions limits the memory of the new calls that wait for a slow store. Its zero value is ready for use.
type openSubmissions struct {
	mu    sync.Mutex
	bytes int
	began list.List // of time.Time, oldest first
}

// add counts a call with a body of this size until done is called.
func (s *openSubmissions) add(size int) (done func(), _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bytes > maxSubmittedBytes && time.Since(s.began.Front().Value.(time.Time)) > slowSubmission {
		return nil, errTooManySubmissions
	}
	s.bytes += size + submissionOverhead
	place := s.began.PushBack(time.Now())
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.bytes -= size + submissionOverhead
		s.began.Remove(place)
	}, nil
}
