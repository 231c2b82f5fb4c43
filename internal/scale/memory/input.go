package memory

import (
	"sync/atomic"
	"time"
)

// PauseInput holds back data that arrives without a reservation, if the memory is nearly exhausted. A short pause lets the
// handlers reject the requests that it belongs to. The pause lasts while admitted requests, which may hold so many unreserved
// bytes, can be the reason.
func (b *Budget) PauseInput(unreserved *atomic.Int64) {
	for pause := minPollInterval; ; pause = min(2*pause, maxPollInterval) {
		m := b.measured.Load()
		isSuspect, isBusy := unreserved.Load() >= garbageRoom(m.forRuntime), b.Spare() < m.forRuntime/2
		mayPause := isSuspect || isBusy && pause == minPollInterval
		if !mayPause || !m.isExhausted() {
			return
		}
		b.holds[Request].Add(1)
		time.Sleep(pause)
	}
}

// isExhausted reports whether the live memory has taken a quarter of the room for garbage. It asks the runtime, because a fast
// client can fill the rest between two measurements. If other processes have taken most of the memory, no pause would help.
func (m *measurement) isExhausted() bool {
	live, _ := liveMemory()
	return live >= max(m.Limit/2, m.forRuntime-garbageRoom(m.forRuntime)*3/4)
}
