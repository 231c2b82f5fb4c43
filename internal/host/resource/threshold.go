package resource

import (
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/quantity"
	"github.com/weir-run/weir/internal/base/spelling"
)

// A default in percent keeps at most this much free. On a large machine, the share would hold requests back long before
// anything is scarce: 1% of a laptop's disk are 10 GB. A threshold that the user has set is exact.
const (
	// MaxDiskReserve is in bytes, and 1% of 25 GiB.
	MaxDiskReserve = 256 << 20
	// MaxInodeReserve is what ext4 provides for MaxDiskReserve.
	MaxInodeReserve = 16 << 10
	// MaxMemoryReserve is in bytes, and 10% of 40 GiB. It is more than many processors allocate between two samples.
	MaxMemoryReserve = 4 << 30
)

// Threshold is a share of a limit or an absolute amount. The zero Threshold is
// off.
type Threshold struct {
	percent  float64 // over 0, at most 100; 0 if absolute or off
	absolute uint64  // 0 if percent or off
}

// ParseThreshold parses "90%" of a limit or of the total, "200Mi", "900" or "off". A
// percentage is over 0, at most 100, and may have decimals. An amount is over 0, in the
// format of quantity.Parse. The error is a noun phrase that says what is valid.
func ParseThreshold(text string) (t Threshold, err error) {
	ok := true
	if digits, percent := strings.CutSuffix(text, "%"); percent {
		t.percent, ok = parsePercent(digits)
	} else if text != "off" {
		t.absolute, ok = parseAbsolute(text)
	}
	if !ok {
		return Threshold{}, errors.New(spelling.WithCause("a percentage such as 90%, a size such as 200Mi, or off", quantity.ExplainInvalid(text)))
	}
	return t, nil
}

// UnmarshalText is ParseThreshold for envconfig.
func (t *Threshold) UnmarshalText(text []byte) (err error) {
	*t, err = ParseThreshold(string(text))
	return err
}

// parsePercent accepts digits and one decimal point. strconv.ParseFloat would
// also accept NaN, Inf, signs, exponents, hexadecimal numbers and underscores.
func parsePercent(text string) (float64, bool) {
	if strings.ContainsFunc(text, func(r rune) bool { return r != '.' && (r < '0' || r > '9') }) {
		return 0, false
	}
	v, err := strconv.ParseFloat(text, 64)
	return v, err == nil && v > 0 && v <= 100
}

// units from the largest to the smallest, so that String finds the shortest text.
var units = []struct {
	suffix string
	factor uint64
}{
	{"Ti", 1 << 40}, {"T", 1e12}, {"Gi", 1 << 30}, {"G", 1e9}, {"Mi", 1 << 20}, {"M", 1e6},
	{"Ki", 1 << 10}, {"k", 1e3},
}

func parseAbsolute(text string) (uint64, bool) {
	n, err := quantity.Parse(text)
	return uint64(n), err == nil && n > 0
}

// String returns a text that is parsed as the same Threshold.
func (t Threshold) String() string {
	if t.percent > 0 {
		return strconv.FormatFloat(t.percent, 'f', -1, 64) + "%"
	}
	if t.absolute == 0 {
		return "off"
	}
	for _, u := range units {
		if t.absolute%u.factor == 0 {
			return strconv.FormatUint(t.absolute/u.factor, 10) + u.suffix
		}
	}
	return strconv.FormatUint(t.absolute, 10)
}

// Off reports whether there is no threshold.
func (t Threshold) Off() bool { return t == Threshold{} }

// Absolute reports whether the threshold is an amount, not a share.
func (t Threshold) Absolute() bool { return t.absolute > 0 }

// MaxUsed returns the amount of limit that may be used, at least 1. If the threshold
// is off, or a share of an unknown limit, ok is false.
func MaxUsed(t Threshold, limit uint64) (amount uint64, ok bool) {
	if t.Absolute() {
		return t.absolute, true
	}
	if t.Off() || limit == 0 {
		return 0, false
	}
	return max(1, t.percentOf(limit)), true
}

// MinFree returns the amount of total that must stay free, 0 if the threshold is off.
func MinFree(t Threshold, total uint64) uint64 {
	if t.Absolute() {
		return t.absolute
	}
	return t.percentOf(total)
}

// percentOf rounds, so that 29 % of 100 is 29 although no float64 is exactly 0.29.
func (t Threshold) percentOf(total uint64) uint64 {
	part := math.Round(t.percent / 100 * float64(total))
	if part >= float64(total) { // also if float64 has rounded total up
		return total
	}
	return uint64(part)
}
