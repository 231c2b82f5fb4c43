package restart

import "time"

const minPause, maxPause = time.Minute, 8 * time.Minute

// Pause follows the starts of a function that have failed in a row. While it lasts, no other function sleeps for the program.
// That still starts where it fits, so a repair shows at once. The pause ends because a program may exit when it sees too little memory.
type Pause struct {
	Until  time.Time
	length time.Duration
}

// Lasts reports whether the pause has not ended.
func (p *Pause) Lasts(now time.Time) bool { return now.Before(p.Until) }

// AddFailure begins a pause that is twice as long as the last. A failure during a pause does not prolong it: it may have lacked memory.
func (p *Pause) AddFailure(now time.Time) {
	if !p.Lasts(now) {
		p.length = min(max(2*p.length, minPause), maxPause)
		p.Until = now.Add(p.length)
	}
}
