package guard

import "math"

// minRemeasureBytes is the smallest change of usage for which the processes are measured.
const minRemeasureBytes = 1 << 20

// sharedCgroupMemory tells the memory of this function from that of other programs in its cgroup. Their growth leaves less memory,
// but says nothing about what a request needs.
type sharedCgroupMemory struct {
	own func() int64 // nil if there are no others
	// total is the usage of the cgroup in bytes at the last call of own, and others is the part of the other programs.
	others, total float64
}

// ownUsage returns the function's part of used. Measuring processes is expensive, so a change that is small compared with
// the remaining memory is attributed to the function without a measurement.
func (n *sharedCgroupMemory) ownUsage(used, remaining float64) float64 {
	if n.own != nil && math.Abs(used-n.total) > max(usageNoiseFraction*remaining, minRemeasureBytes) {
		n.total = used
		n.others = max(0, used-float64(n.own()))
	}
	return max(0, used-n.others)
}
