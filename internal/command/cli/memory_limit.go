package cli

import (
	"math"
	"runtime/debug"
)

// largeInputMemory is where a command that reads large input begins to collect garbage more often, so that it fits into 512 MiB.
const largeInputMemory = 384 << 20

// limitGarbage does nothing if GOMEMLIMIT is set.
func limitGarbage() {
	if debug.SetMemoryLimit(-1) == math.MaxInt64 {
		debug.SetMemoryLimit(largeInputMemory)
	}
}
