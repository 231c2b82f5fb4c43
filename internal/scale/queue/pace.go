package queue

import (
	"math"
	"time"
)

// pace measures how many calls end while the store responds. Calls that are shorter than that are rarely running,
// so their number says nothing about how many the pods can take.
type pace struct {
	// trip is the average duration of a fetch.
	trip time.Duration
	// recent is about the number of calls that have ended in the two trips before at.
	recent float64
	at     time.Time
}

// addTrip adds the duration of a fetch to the average.
func (p *pace) addTrip(took time.Duration) {
	took = max(took, 1)
	if p.trip == 0 {
		p.trip = took
	}
	p.trip += (took - p.trip) / 4
}

// advance lets earlier calls fade.
func (p *pace) advance(now time.Time) {
	p.recent *= math.Exp(-float64(now.Sub(p.at)) / float64(max(2*p.trip, 1)))
	p.at = now
}

// addCall counts a call that has ended.
func (p *pace) addCall(now time.Time) {
	p.advance(now)
	p.recent++
}

// calls returns how many calls must be on their way from the store so that the pace can rise.
func (p *pace) calls() int { return min(int(2*p.recent), maxOnTheWay) }
