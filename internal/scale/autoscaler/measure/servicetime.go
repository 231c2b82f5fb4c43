package measure

import (
	"math"
	"time"
)

// serviceTimeWeight is the weight, in requests, of the durations that were measured in earlier evaluations.
const serviceTimeWeight = 20

// minTimedRequests is how many requests show their usual duration. Fewer are often a test, or a look at the function's page.
const minTimedRequests = 5

// maxServiceTime prevents an overflow.
const maxServiceTime = time.Duration(math.MaxInt64 / 4)

// podProgress is what pods did between two readings.
type podProgress struct {
	seconds  float64 // that all requests together spent in them
	finished float64
	running  float64 // at the second reading
}

func (p *podProgress) add(q podProgress) {
	p.seconds += q.seconds
	p.finished += q.finished
	p.running += q.running
}

// serviceTimeEstimate measures how long a request takes in a pod. Pods report only the time of all requests together, and a
// request may last for many evaluations. So that time is collected, and each request takes its share when it finishes.
type serviceTimeEstimate struct {
	collected, running float64 // the seconds of the requests that still run, and their number
	mean, weight       float64 // the seconds of one finished request, and how many that stands for
}

// withProgress returns the serviceTimeEstimate that includes p.
func (s serviceTimeEstimate) withProgress(p podProgress) serviceTimeEstimate {
	if p.finished > s.running {
		// Requests begin and end between two readings, so a much older one, such as a stream, says nothing about them.
		s.collected = min(s.collected, p.seconds)
	}
	s.collected += p.seconds
	s.running = p.running
	if p.finished > 0 {
		taken := s.collected * p.finished / (p.finished + p.running)
		s.collected -= taken
		s.mean = (s.mean*s.weight + taken) / (s.weight + p.finished)
		s.weight = min(s.weight+p.finished, serviceTimeWeight)
	}
	if p.running == 0 {
		s.collected = 0 // what is left is that of pods that are gone
	}
	return s
}

// duration is the mean of the recent requests, or the mean age of the running ones if they have already taken
// longer. It is 0 until a request has finished.
func (s serviceTimeEstimate) duration() time.Duration {
	if s.weight == 0 {
		return 0
	}
	seconds := max(s.mean, s.collected/max(1, s.running))
	return time.Duration(min(seconds, maxServiceTime.Seconds()) * float64(time.Second))
}
