package overload

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const (
	slots  = 2
	job    = 500 * time.Millisecond
	tick   = 20 * time.Millisecond
	warmUp = 15 * time.Second
	never  = 24 * time.Hour
)

// A request's client leaves after patience, or when it has read the response for enough.
type request struct {
	patience, enough time.Duration
	arrived, started time.Time
	left             bool
}

// simulation is a queue before a handler, on a virtual clock.
type simulation struct {
	inOrder bool          // Order is not asked
	streams bool          // the header of each response comes at once
	worksOn bool          // the handler finishes the jobs of clients that have left
	timeout time.Duration // of the queue
	// arrivals returns the new requests of one tick. open is the number of those that wait or run.
	arrivals func(open int) []request

	served, changes int // served counts only after warmUp
	longestWait     time.Duration
}

func (s *simulation) run(length time.Duration) {
	var (
		o                AdaptiveLIFO
		waiting, running []*request
	)
	count := func(changed bool) {
		if changed {
			s.changes++
		}
	}
	begin := time.Unix(0, 0)
	for now := begin; now.Sub(begin) < warmUp+length; now = now.Add(tick) {
		running = slices.DeleteFunc(running, func(r *request) bool {
			ran := now.Sub(r.started)
			switch {
			case r.left:
			case ran >= job:
				if o.RecordServed(); now.Sub(begin) >= warmUp {
					s.served++
				}
			case ran >= r.enough || now.Sub(r.arrived) >= r.patience:
				r.left = true
				count(o.RecordAbandoned(now, r.started.Sub(r.arrived), ran, s.streams))
			}
			return ran >= job || r.left && !s.worksOn
		})
		waiting = slices.DeleteFunc(waiting, func(r *request) bool {
			switch waited := now.Sub(r.arrived); {
			case waited >= r.patience:
				count(o.RecordLeftQueue(now, r.arrived))
			case waited >= cmp.Or(s.timeout, never):
				o.RecordTimeout(now, r.arrived)
			default:
				return false
			}
			return true
		})
		for _, r := range s.arrivals(len(waiting) + len(running)) {
			r.arrived = now
			waiting = append(waiting, &r)
		}
		for len(running) < slots && len(waiting) > 0 {
			i := 0
			if !s.inOrder && o.NewestFirst(now, waiting[0].arrived) {
				i = len(waiting) - 1
			}
			r := waiting[i]
			r.started, s.longestWait = now, max(s.longestWait, now.Sub(r.arrived))
			waiting, running = slices.Delete(waiting, i, i+1), append(running, r)
		}
	}
}

// Workers without a timeout send one request after the other, and stop some of the streams.
//
//test:simulation
func TestClientsThatHaveReadEnoughStarveNobody(t *testing.T) {
	for _, workers := range []int{8, 40} {
		for _, stopping := range []float64{0.1, 0.3, 0.7, 1} {
			simulate := func(inOrder bool) simulation {
				random := rand.New(rand.NewPCG(1, 2))
				s := simulation{inOrder: inOrder, streams: true, arrivals: func(open int) (all []request) {
					for range workers - open {
						r := request{patience: never, enough: never}
						if random.Float64() < stopping {
							r.enough = job/4 + time.Duration(random.Int64N(int64(job/2)))
						}
						all = append(all, r)
					}
					return all
				}}
				s.run(5 * time.Minute)
				return s
			}
			s, control := simulate(false), simulate(true)
			// A trial holds a request for as long as a client has stayed, plus the margin. Then a slot must become free.
			if stayed := control.longestWait + job; s.changes > 0 || s.longestWait > stayed+stayed/timeoutMarginDivisor+job {
				t.Errorf("%d workers stop %v of their streams: %d changes of the order, and a wait of %s instead of %s",
					workers, stopping, s.changes, s.longestWait, control.longestWait)
			}
		}
	}
}

//test:slow
//test:simulation
func TestOverloadReachesMostOfTheCapacity(t *testing.T) {
	const length = 3 * time.Minute
	fixed := func(*rand.Rand) time.Duration { return 3 * time.Second }
	for name, c := range map[string]struct {
		patience func(*rand.Rand) time.Duration
		timeout  time.Duration
	}{
		"3 s":                     {fixed, 0},
		"3 to 7 s":                {func(r *rand.Rand) time.Duration { return time.Duration(3000+r.IntN(4000)) * time.Millisecond }, 0},
		"3 or 10 s":               {func(r *rand.Rand) time.Duration { return time.Duration(3+7*r.IntN(2)) * time.Second }, 0},
		"3 s, a timeout of 2.9 s": {fixed, 2900 * time.Millisecond},
	} {
		for _, load := range []float64{1.25, 2, 10} {
			for _, s := range []simulation{{}, {worksOn: true}, {streams: true}, {streams: true, worksOn: true}} {
				random := rand.New(rand.NewPCG(1, 2))
				s.timeout, s.arrivals = c.timeout, func(int) []request {
					if random.Float64() >= load*slots*float64(tick)/float64(job) {
						return nil
					}
					return []request{{patience: c.patience(random), enough: never}}
				}
				s.run(length)
				percent := 100 * s.served / int(slots*length/job)
				report := t.Logf
				if percent < 85 {
					report = t.Errorf
				}
				report("patience %s, load %v, streams %t, works on %t: %d %% of the capacity", name, load, s.streams, s.worksOn, percent)
			}
		}
	}
}

// Under real overload, every twentieth client has no timeout, and stops its stream.
func TestPatientClientsThatStopKeepTheirTurn(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	s := simulation{streams: true, arrivals: func(int) []request {
		switch {
		case random.Float64() >= 2*slots*float64(tick)/float64(job):
			return nil
		case random.IntN(20) == 0:
			return []request{{patience: never, enough: job / 2}}
		}
		return []request{{patience: 3 * time.Second, enough: never}}
	}}
	if s.run(10 * time.Minute); s.longestWait > 6*time.Second {
		t.Errorf("a client has waited for %s beside others that leave after 3 s", s.longestWait)
	}
}
