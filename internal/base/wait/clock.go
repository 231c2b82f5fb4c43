package wait

import (
	"strconv"
	"time"
)

var processStart = time.Now()

// MonotonicNow is time.Now for deadlines and durations, at half the cost: it reads only the monotonic clock. Its
// time of day does not follow changes of the system's clock, and must not be shown.
func MonotonicNow() time.Time { return processStart.Add(time.Since(processStart)) }

// AppendSeconds appends a duration that is not negative in seconds, rounded to 1 to 9 decimals.
func AppendSeconds(b []byte, d time.Duration, decimals int) []byte {
	scale := int64(1)
	for range decimals {
		scale *= 10
	}
	unit := int64(time.Second) / scale
	n := (int64(d) + unit/2) / unit
	b = strconv.AppendInt(b, n/scale, 10)
	point := len(b)
	b = strconv.AppendInt(b, scale+n%scale, 10) // the leading 1 keeps the zeros, and makes room for the point
	b[point] = '.'
	return b
}
