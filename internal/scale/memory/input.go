package memory

import (
	"sync/atomic"
	"time"
)

// minInputRate is how many bytes a paused connection still reads in a second. It cannot stop altogether, because it also
// carries the ends of its requests, which free the memory.
const minInputRate = 16 << 10

// PauseInput is called after n bytes have arrived without a reservation. If the live memory has grown into the room for
// garbage, a short pause lets the handlers reject the requests that such data belongs to. If it has nearly filled that room,
// and admitted requests with up to so many unreserved bytes can be the reason, the pause is longer.
func (b *Budget) PauseInput(n int, unreserved *atomic.Int64) {
	m := b.measured.Load()
	garbage := garbageRoom(m.forRuntime)
	isSuspect := func() bool { return unreserved.Load() >= garbage }
	if isBusy := isSuspect() || b.Spare() < m.forRuntime/2; !isBusy || m.leaves(garbage*3/4) {
		return
	}
	b.holds[Request].Add(1)
	time.Sleep(minPollInterval)
	for left := time.Duration(n) * time.Second / minInputRate; left > 0 && isSuspect() && !m.leaves(garbage/4); left -= maxPollInterval {
		time.Sleep(maxPollInterval)
	}
}

// leaves reports whether the live memory leaves so many bytes. It asks the runtime, because a fast client can fill them between
// two measurements. It is also true if other processes have taken most of the memory, because then no pause would help.
func (m *measurement) leaves(bytes int64) bool {
	live, _ := liveMemory()
	return live < max(m.Limit/2, m.forRuntime-bytes)
}
