package measure

import (
	"testing"
	"time"
)

func TestOpenStreamDoesNotLengthenShortRequests(t *testing.T) {
	for _, age := range []int{40, 4000} {
		s := serviceTimeEstimate{}.withProgress(podProgress{seconds: 0.5, finished: 5})
		for range age {
			s = s.withProgress(podProgress{seconds: 1, running: 1})
		}
		if got := s.withProgress(podProgress{seconds: 3, finished: 20, running: 3}).duration(); got > 300*time.Millisecond {
			t.Errorf("beside a stream of %d s, requests of 0.1 s take %s", age, got)
		}
	}
}
