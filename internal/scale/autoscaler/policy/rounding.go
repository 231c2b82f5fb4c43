package policy

import (
	"math"
	"strconv"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

const (
	// maxDecimals is more than the tolerance of replicasFor leaves of a load.
	maxDecimals = 12
	// negligibleLoad is a load that is described as none. It may be a rounding error.
	negligibleLoad = 1e-6
)

// roundForDisplay rounds a load and a target to the fewest decimals with which a reader who divides them gets
// the same replicas. The load gets at least the given decimals, and the target at least three.
func roundForDisplay(load, target float64, decimals int) (roundedLoad, roundedTarget float64) {
	for ; decimals <= maxDecimals; decimals++ {
		l, t := round(load, decimals), round(target, max(3, decimals))
		// 0.6 is not shown as 1.
		if replicasFor(l, t) == replicasFor(load, target) && math.Abs(l-load) <= load/4 {
			return l, t
		}
	}
	return load, target
}

// roundLoadComponent rounds a part of a load, to zero only if it is negligible.
func roundLoadComponent(v float64) float64 {
	if v < negligibleLoad {
		return 0
	}
	v, _ = roundForDisplay(v, maxLoad, 0)
	return v
}

func round(v float64, decimals int) float64 {
	scale := math.Pow10(decimals)
	return math.Round(v*scale) / scale
}

func formatNumber(v float64) string { return strconv.FormatFloat(round(v, maxDecimals), 'f', -1, 64) }

// formatLoad is a load with its unit. state follows a number of concurrent requests.
func formatLoad(v float64, t function.ScaleType, state string) string {
	switch t {
	case function.ScaleTypeCPU:
		return formatNumber(v) + " milli-CPU in use"
	case function.ScaleTypeRPS:
		state = "per second"
	}
	return formatNumber(v) + format.Plural(v, " request ", " requests ") + state
}
