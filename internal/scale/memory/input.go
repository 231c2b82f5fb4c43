package memory

import (
	"sync/atomic"
	"time"
)

// minInputRate is how many bytes a paused connection still reads in a second. It cannot stop altogether, because it also
// carries the ends of its requests, which free the memory.
const minInputRate = 16 << 10

// PauseInput slows an HTTP/2 connection, whose request bodies arrive whether or not anybody has reserved memory for them. It is
// called after n bytes were read. unreserved is the most that admitted requests can receive without a reservation.
//
// If the live memory takes a quarter of the room for garbage, it pauses briefly, so that the handlers can reject the requests
// that the data belongs to. If it takes three quarters, and admitted requests may be the cause, it slows the connection to
// minInputRate.
func (b *Budget) PauseInput(n int, unreserved *atomic.Int64) {
	m := b.measured.Load()
	garbage := garbageRoom(m.forRuntime)
	isSuspect := func() bool { return unreserved.Load() >= garbage }
	if isBusy := isSuspect() || b.Spare() < m.forRuntime/2; !isBusy || m.leaves(garbage*3/4) {
		return
	}
	b.holds[workRequest].Add(1)
	time.Sleep(minPollInterval)
	for left := time.Duration(n) * time.Second / minInputRate; left > 0 && isSuspect() && !m.leaves(garbage/4); left -= maxPollInterval {
		time.Sleep(maxPollInterval)
	}
}

// leaves reports whether so many bytes are free beside the live memory. It asks the runtime, because a fast client can fill them
// between two measurements. It is also true while weir uses less than half of the limit: then other processes have taken the
// memory, and no pause would help.
func (m *measurement) leaves(bytes int64) bool {
	live, _ := liveMemory()
	return live < max(m.Limit/2, m.forRuntime-bytes)
}
