package function

import (
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/spelling"
)

// The range of a Rate's number.
const (
	minRateCalls = 0.001
	maxRateCalls = 1e6
)

// rateUnitSeconds has the units of a Rate.
var rateUnitSeconds = map[string]float64{
	"s": 1, "sec": 1, "second": 1, "m": 60, "min": 60, "minute": 60, "h": 3600, "hour": 3600, "d": 86400, "day": 86400,
}

// Rate is a number of calls in a unit of time. Its zero value means no limit.
type Rate struct {
	PerSecond float64
	// Text has the user's unit, as in "500/min".
	Text string
}

// IsSet reports whether the rate is a limit.
func (r Rate) IsSet() bool { return r.PerSecond > 0 }

func (p *parser) readAsyncRate(v rawValue) (expected string) {
	if v.text == "0" {
		return ""
	}
	number, unit, _ := strings.Cut(v.text, "/")
	unit = strings.ToLower(strings.TrimSpace(unit))
	calls, isNumber := spelling.ParseNumber(strings.TrimSpace(number))
	if !isNumber || calls < minRateCalls || calls > maxRateCalls || rateUnitSeconds[unit] == 0 {
		return "a rate such as 10/s, 0.5/s, 500/min, 1000/h or 5000/d, with a number from 0.001 to 1000000, or 0 for no limit"
	}
	p.AsyncRate = Rate{PerSecond: calls / rateUnitSeconds[unit], Text: strconv.FormatFloat(calls, 'f', -1, 64) + "/" + unit}
	return ""
}
