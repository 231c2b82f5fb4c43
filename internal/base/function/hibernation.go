package function

import (
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// Hibernation describes a local function whose idle handlers hibernate. For any other, it is zero.
type Hibernation struct {
	// After is the idle time of the handlers.
	After time.Duration `json:"-"`
	// Keeps is true if scaling to zero would lose the memory of a handler, which is awake or hibernates.
	Keeps bool `json:"-"`
	// Replicas is how many hibernate now, and FreedBytes the memory that they have freed.
	Replicas   int   `json:"replicas"`
	FreedBytes int64 `json:"freedBytes"`
	// TotalBytes is what they had before, without mapped files.
	TotalBytes int64 `json:"totalBytes"`
	// Wakes counts the ends of hibernations. They have taken WakeSeconds together.
	Wakes           uint64  `json:"wakes"`
	WakeSeconds     float64 `json:"wakeSeconds"`
	LastWakeSeconds float64 `json:"lastWakeSeconds"`
	// StopReason is why a handler was stopped instead, until the next one starts. It can follow "because".
	StopReason string `json:"stopReason,omitempty"`
}

// ReasonHibernates is the reason of the Events about hibernation.
const ReasonHibernates = "Hibernates"

// DescribeHibernation describes a hibernation that has freed some bytes of a total.
func DescribeHibernation(bytes, total int64) string {
	return "hibernating until the next request; " + contract.FormatFreedMemory(bytes, total) + " of memory freed"
}
