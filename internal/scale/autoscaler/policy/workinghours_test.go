package policy

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

func TestWorkingHours(t *testing.T) {
	spec := zeroAfter10m()
	spec.WorkingHours, _ = function.ParseWorkingHours("13:00-16:00; 14:00-15:00 min 3")
	s := newSimulation(t, spec, 0)
	s.run(time.Hour - time.Second)
	s.want(0, ReasonAtZero)
	s.step(time.Second)
	s.want(1, ReasonSchedule)
	s.run(time.Hour - time.Second)
	s.want(1, ReasonSteady)
	s.step(time.Second)
	s.want(3, ReasonReplicaBounds)
	s.run(2*time.Hour - time.Second)
	s.want(1, ReasonSteady)
	s.step(time.Second)
	s.want(0, ReasonIdle) // it has been idle for long
	s.run(time.Hour)
	s.want(0, ReasonAtZero)

	// A new leader applies a window that has begun, unless the function is stopped.
	for _, stopped := range []bool{false, true} {
		spec.Stopped = stopped
		s = newSimulation(t, spec, 0)
		s.now = noon.Add(150 * time.Minute)
		s.step(time.Second)
		if stopped {
			s.want(0, ReasonStopped)
		} else {
			s.want(3, ReasonSchedule)
		}
	}
}
