package resource

import (
	"os"

	"github.com/weir-run/weir/internal/host/proctable"
)

// Processes are measured again when usage has changed by more than minShareStep, and by more than their memory
// divided by shareSteps. Large processes take longer to measure.
const minShareStep, shareSteps = 4 << 20, 16

// share tells our memory from that of other programs in the same cgroup or machine.
type share struct {
	measure func() uint64 // nil if only the free amount is needed
	// At the last measurement, we had own of total.
	own, total uint64
}

// of returns our part of total. To measure costs more than a sample, so growth up to tolerance counts as ours.
func (s *share) of(total, tolerance uint64) uint64 {
	if s.measure == nil {
		return total
	}
	if s.total == 0 || distance(total, s.total) > max(tolerance, minShareStep, s.own/shareSteps) {
		s.own, s.total = s.measure(), total
	}
	return min(total, s.own+total-min(total, s.total))
}

// processMemory returns the bytes of this process and its descendants.
func processMemory() uint64 { return uint64(proctable.MemoryOf(proctable.Tree(os.Getpid()))) }

func distance(a, b uint64) uint64 { return max(a, b) - min(a, b) }
