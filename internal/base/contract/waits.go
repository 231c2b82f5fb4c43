package contract

import (
	"strconv"
	"time"
)

// HeaderServerTiming has an entry for each cause for which a request has waited, beside those of the handler.
const HeaderServerTiming = "Server-Timing"

// Causes of a wait, and values of the label cause. The others are the Resources.
const (
	WaitCauseSlot  = "slot"
	WaitCauseStart = "start"
	WaitCausePause = "pause"
)

// ServerTiming returns an entry of HeaderServerTiming, such as fwatchdog-memory;dur=1500.0. Its unit is milliseconds.
func ServerTiming(program, cause string, d time.Duration) string {
	return program + "-" + cause + ";dur=" + strconv.FormatFloat(1000*d.Seconds(), 'f', 1, 64)
}
