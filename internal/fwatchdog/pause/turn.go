package pause

import "time"

// turn is the time in which one request is the largest, from when others first had to wait for it.
type turn struct {
	largest *Job
	began   time.Time
	// At worked, it had used cpu.
	worked time.Time
	cpu    time.Duration
}

const (
	// minWork is more CPU time than polling for a lock needs within patience.
	minWork = 100 * time.Millisecond
	// fullSizeTime is when a request that works, but does not grow, has probably reached its size.
	fullSizeTime = 10 * time.Second
	// maxTurn is how long the work of one request is a reason for others to wait.
	maxTurn = 5 * time.Minute
)

// stalled returns for how long the largest of jobs has done nothing during its turn, and at least patience if it has its full size.
func (t *turn) stalled(jobs []*Job, waiting bool, now time.Time) time.Duration {
	var largest *Job
	for _, j := range jobs {
		if largest == nil || j.size > largest.size {
			largest = j
		}
	}
	switch {
	case largest == nil || largest != t.largest && !waiting:
		*t = turn{}
		return 0
	case largest != t.largest:
		*t = turn{largest: largest, began: now, worked: now, cpu: largest.cpu}
	case now.Sub(t.began) < maxTurn && (largest.cpu-t.cpu >= minWork || largest.grown.After(t.worked)):
		t.worked, t.cpu = now, largest.cpu
	}
	if now.Sub(largest.grown) >= fullSizeTime {
		return max(patience, now.Sub(t.worked))
	}
	return now.Sub(t.worked)
}
