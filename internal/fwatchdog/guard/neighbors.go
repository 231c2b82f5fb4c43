package guard

import "math"

// minRemeasureBytes is the smallest change of usage for which the processes are measured.
const minRemeasureBytes = 1 << 20

// sharedCgroupMemory tells the memory of this function from that of other programs in its cgroup. Their growth leaves less memory,
// but says nothing about what a request needs.
type sharedCgroupMemory struct {
	own func() int64 // nil if there are no others
	// At the last call of own, total bytes were in use, of which the other programs had others.
	others, total float64
}

// ownUsage returns the function's part of used. To measure processes costs more than a sample, so changes that are small
// beside the remaining memory count as the function's.
func (n *sharedCgroupMemory) ownUsage(used, remaining float64) float64 {
	if n.own != nil && math.Abs(used-n.total) > max(usageNoiseFraction*remaining, minRemeasureBytes) {
		n.total = used
		n.others = max(0, used-float64(n.own()))
	}
	return max(0, used-n.others)
}
