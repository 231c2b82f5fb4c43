package measure

import (
	"fmt"
	"math"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
)

// A Deployment deletes its unready pods first, whatever their deletion cost, and a full pod is unready.
// So it is scaled down only if these pods would finish their requests.

// stayReadyAdvice helps in every case, because ready pods with requests are deleted last.
const stayReadyAdvice = "keep full pods ready with max_queue and ready_queue"

// drainRemedies has the remedy for each Counters.DrainRisk.
var drainRemedies = map[string]string{
	contract.DrainRiskStreams:              "it has open streams or WebSockets, so " + stayReadyAdvice,
	contract.DrainRiskNoExecTimeout:        "set exec_timeout above 0 and a longer terminationGracePeriodSeconds, or " + stayReadyAdvice,
	contract.DrainRiskShortShutdownTimeout: "raise shutdown_timeout to exec_timeout",
	contract.DrainRiskWaiting:              "it can go when no request waits in it",
}

// drainAdvice returns "" if the pod would finish its requests after its deletion, and otherwise the remedy.
func drainAdvice(pod *function.Pod, c scrape.Counters) string {
	if remedy, known := drainRemedies[c.DrainRisk]; known {
		return remedy
	}
	switch needed := math.Ceil(pod.PreStop.Seconds() + c.DrainSeconds); {
	case c.DrainSeconds == 0:
		return "use the fwatchdog of this release with exec_timeout, or a readiness probe that passes while the pod is busy"
	case pod.MayStopEarly:
		return "make other containers native sidecars and let preStop only sleep, or " + stayReadyAdvice
	case pod.GracePeriod.Seconds() < needed:
		return fmt.Sprintf("raise terminationGracePeriodSeconds to at least %.0f", needed)
	}
	return ""
}
