package measure

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// maxStartSamples is how many starts are remembered. Their median ignores the pod that had to wait for a node or an image.
const maxStartSamples = 5

// startTimes measures how long new pods take until they serve. A pod that restarts or is unready for a while is not new.
type startTimes struct {
	observed bool
	newest   time.Time            // the creation of the newest pod so far, on the provider's clock
	pending  map[string]time.Time // when each pod that has yet to serve was first seen, by name; zero while it waits for capacity
	recent   []time.Duration
	// typical is the median of recent, 0 if no start has been seen.
	typical time.Duration
}

// observe is called with all pods in every evaluation. If unschedulable, the starts of those without an address have
// not begun, because they wait for capacity or for their group's lock.
func (s *startTimes) observe(now time.Time, pods []*fleet.Pod, unschedulable bool) {
	known, pending := s.newest, s.pending
	s.pending = nil
	for _, p := range pods {
		info, state := p.Info(), p.State()
		s.newest = order.Latest(s.newest, info.Created)
		seen, isNew := pending[info.Name]
		if info.Created.After(known) {
			seen, isNew = now, s.observed || state == fleet.PodStarting
		}
		if seen.IsZero() {
			seen = now
		}
		switch {
		case !isNew || info.Failure != "" || info.UnreachableNode != "":
		case state == fleet.PodStarted:
			s.add(now.Sub(seen))
		case state == fleet.PodStarting:
			if s.pending == nil {
				s.pending = map[string]time.Time{}
			}
			if unschedulable && info.Addr == "" {
				seen = time.Time{}
			}
			s.pending[info.Name] = seen
		}
	}
	s.observed = true
}

func (s *startTimes) add(took time.Duration) {
	s.recent = slices.Concat(s.recent[max(0, len(s.recent)-maxStartSamples+1):], []time.Duration{took})
	sorted := slices.Sorted(slices.Values(s.recent))
	s.typical = sorted[(len(sorted)-1)/2]
}
