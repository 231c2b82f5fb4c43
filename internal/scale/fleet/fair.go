package fleet

import (
	"sync"
	"sync/atomic"

	"github.com/weir-run/weir/internal/base/waitlist"
)

// fairQueueState is what is known about the fair_queue of a function.
type fairQueueState struct {
	mu  sync.Mutex // serializes changes
	key atomic.Pointer[waitlist.FairQueueKey]
}

// FairQueueKey returns the fair_queue of the first pod that has one. Without pods, it returns the value of the last pods,
// or before the first pod the value in the function's variables.
func (e *Entry) FairQueueKey() waitlist.FairQueueKey {
	if key := e.fair.key.Load(); key != nil {
		return *key
	}
	return waitlist.FairQueueOff
}

// updateFairQueue is called when the values of the pods may have changed.
func (e *Entry) updateFairQueue() {
	e.fair.mu.Lock()
	defer e.fair.mu.Unlock()
	text, known := "", false
	for _, p := range e.Pods() {
		if s := p.Status(); s.Kind != KindUnknown && s.State != PodStopping && text == "" {
			text, known = s.FairQueue, true
		}
	}
	if known {
		e.fair.set(text)
	}
}

func (s *fairQueueState) set(text string) {
	key, _ := waitlist.ParseFairQueueKey(text) // an invalid one is FairQueueOff
	s.key.Store(&key)
}
