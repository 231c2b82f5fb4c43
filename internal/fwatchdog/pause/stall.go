package pause

import "time"

// stallTracker is the time in which one request is the largest, from when others first had to wait for it.
type stallTracker struct {
	largest *Job
	began   time.Time
	// At worked, it had used cpu.
	worked time.Time
	cpu    time.Duration
}

const (
	// minProgressCPUTime is more CPU time than polling for a lock needs within stallTimeout.
	minProgressCPUTime = 100 * time.Millisecond
	// peakSizeDelay is when a request that works, but does not grow, has probably reached its size.
	peakSizeDelay = 10 * time.Second
	// maxExclusiveRunTime is how long the work of one request is a reason for others to wait.
	maxExclusiveRunTime = 5 * time.Minute
)

// stalledFor returns for how long the largest of jobs has done nothing during its turn, and at least patience if it has its full size.
func (t *stallTracker) stalledFor(jobs []*Job, waiting bool, now time.Time) time.Duration {
	var largest *Job
	for _, j := range jobs {
		if largest == nil || j.size > largest.size {
			largest = j
		}
	}
	switch {
	case largest == nil || largest != t.largest && !waiting:
		*t = stallTracker{}
		return 0
	case largest != t.largest:
		*t = stallTracker{largest: largest, began: now, worked: now, cpu: largest.cpu}
	case now.Sub(t.began) < maxExclusiveRunTime && (largest.cpu-t.cpu >= minProgressCPUTime || largest.grown.After(t.worked)):
		t.worked, t.cpu = now, largest.cpu
	}
	if now.Sub(largest.grown) >= peakSizeDelay {
		return max(stallTimeout, now.Sub(t.worked))
	}
	return now.Sub(t.worked)
}
