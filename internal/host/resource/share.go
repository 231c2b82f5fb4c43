package resource

import (
	"os"

	"github.com/weir-run/weir/internal/host/proctable"
)

// Processes are measured again when usage has changed by more than minRemeasureBytes, and by more than their memory
// divided by remeasureDivisor. Large processes take longer to measure.
const minRemeasureBytes, remeasureDivisor = 4 << 20, 16

// ownMemoryEstimate tells our memory from that of other programs in the same cgroup or machine.
type ownMemoryEstimate struct {
	measure func() uint64 // nil if only the free amount is needed
	// At the last measurement, we had own of total.
	own, total uint64
}

// ownPartOf returns our part of total. To measure costs more than a sample, so growth up to tolerance counts as ours.
func (s *ownMemoryEstimate) ownPartOf(total, tolerance uint64) uint64 {
	if s.measure == nil {
		return total
	}
	if s.total == 0 || absDiff(total, s.total) > max(tolerance, minRemeasureBytes, s.own/remeasureDivisor) {
		s.own, s.total = s.measure(), total
	}
	return min(total, s.own+total-min(total, s.total))
}

// ownProcessTreeBytes returns the bytes of this process and its descendants.
func ownProcessTreeBytes() uint64 {
	return uint64(proctable.TotalMemoryBytes(proctable.Tree(os.Getpid())))
}

func absDiff(a, b uint64) uint64 { return max(a, b) - min(a, b) }
