// Package guard has other names for the type of the thresholds in watchdog.Config, and for its parser.
//
// Deprecated: Use watchdog.Threshold and watchdog.ParseThreshold.
package guard

import "github.com/weir-run/weir/internal/host/resource"

// Mark is another name for watchdog.Threshold. The zero Mark is off.
//
// Deprecated: Use watchdog.Threshold.
type Mark = resource.Threshold

// ParseUse parses how much may be used: "90%" of the limit, "200Mi", "900" or "off".
//
// Deprecated: Use watchdog.ParseThreshold.
func ParseUse(text string) (Mark, error) { return resource.ParseThreshold(text) }

// ParseFree parses how much must stay free: "1%" of the total, "256Mi" or "off".
//
// Deprecated: Use watchdog.ParseThreshold.
func ParseFree(text string) (Mark, error) { return resource.ParseThreshold(text) }
