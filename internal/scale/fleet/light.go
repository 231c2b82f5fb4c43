package fleet

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/weir-run/weir/internal/base/light"
)

// lightRequestsState is what is known about the light requests of a function.
type lightRequestsState struct {
	mu   sync.Mutex // serializes changes
	list atomic.Pointer[light.List]
}

// LightRequests returns the requests that are light in any pod, or nil if there are none. Without pods, it returns the list of the
// last pods, or before the first pod the list in the function's variables. The pointer changes only with the list.
func (e *Entry) LightRequests() *light.List { return e.light.list.Load() }

// updateLightRequests is called when the lists of the pods may have changed.
func (e *Entry) updateLightRequests() {
	e.light.mu.Lock()
	defer e.light.mu.Unlock()
	var texts []string
	for _, p := range e.Pods() {
		if s := p.Status(); s.Kind != KindUnknown && s.State != PodStopping && !slices.Contains(texts, s.Light) {
			texts = append(texts, s.Light)
		}
	}
	if len(texts) > 0 {
		e.light.set(texts...)
	}
}

func (s *lightRequestsState) set(texts ...string) {
	var all light.List
	for _, text := range texts {
		list, _ := light.Parse(text) // an invalid one selects nothing
		all = append(all, list...)
	}
	if old := s.list.Load(); len(all) == 0 {
		s.list.Store(nil)
	} else if old == nil || !slices.Equal(*old, all) {
		s.list.Store(&all)
	}
}
