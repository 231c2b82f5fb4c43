package policy

import (
	"strings"
	"testing"
	"time"
)

// wokenSimulation has one pod that has not started, and no requests. Its zero-after is a minute.
func wokenSimulation(t *testing.T) *simulation {
	spec := target10()
	spec.ScaleToZero, spec.ZeroAfter = true, time.Minute
	s := newSimulation(t, spec, 0)
	s.decide(time.Second)
	s.d.Replicas = 1
	s.decide(time.Second)
	return s
}

// stays checks that the function keeps its replica for some time.
func (s *simulation) stays(d time.Duration) {
	s.t.Helper()
	for range d / time.Second {
		s.decide(time.Second)
		s.want(1, ReasonSteady)
	}
}

// idleAfter checks that the function is scaled to zero after exactly this time.
func (s *simulation) idleAfter(d time.Duration) {
	s.t.Helper()
	s.stays(d - time.Second)
	s.decide(time.Second)
	s.want(0, ReasonIdle)
}

func TestIdleTimeBeginsWithFirstPod(t *testing.T) {
	s := wokenSimulation(t)
	// The second wake-up follows so soon that no evaluation sees the function at zero.
	for range 2 {
		s.stays(10 * time.Minute)
		s.d.Started = 1
		s.stays(time.Second)
		s.idleAfter(time.Minute)
		s.d.Started, s.d.LastWake = 0, s.now
	}
}

func TestNewLeaderWaitsForFirstPod(t *testing.T) {
	s := wokenSimulation(t)
	s.state = State{}
	s.stays(10 * time.Minute)
}

func TestPodThatNeverStarts(t *testing.T) {
	s := wokenSimulation(t)
	s.idleAfter(time.Hour)
	if why := s.last.Explain(); !strings.Contains(why, "no replica has started") {
		t.Error(why)
	}
}

func TestFailingPodIsIdle(t *testing.T) {
	s := wokenSimulation(t)
	s.d.Failing = true
	s.idleAfter(time.Minute)
}

// A pod that starts again and again does not keep a function without requests running.
func TestRestartsAreNoActivity(t *testing.T) {
	s := wokenSimulation(t)
	for range 3 {
		s.d.Started = 1
		s.stays(10 * time.Second)
		s.d.Started = 0
		s.stays(10 * time.Second)
	}
	s.d.Started = 1
	s.idleAfter(time.Second)
}

func TestReplacementOfAnIdlePodIsNotAwaited(t *testing.T) {
	for _, startsAgain := range []int{0, 1} {
		s := wokenSimulation(t)
		s.d.Started = 1
		s.stays(21 * time.Second)
		s.d.Started = 0
		s.stays(20 * time.Second)
		s.d.Started = startsAgain
		s.idleAfter(20 * time.Second)
	}
}

func TestSummaryShowsTheRestOfTheStartTimeout(t *testing.T) {
	s := wokenSimulation(t)
	s.stays(10 * time.Minute)
	s.wantFact("Start timeout", "scales to zero in 50m")
}

// The status counts a pod that has started since the decision.
func TestStartTimeoutIsNoCountdownToSleep(t *testing.T) {
	d := Decision{Idle: 6 * time.Second, IdleAfter: StartTimeout, sleep: sleepOutlook{awaitsFirstPod: true}}
	d.Started = 1
	if got := d.sleepCountdown(); got != "" {
		t.Errorf("got %q", got)
	}
}
