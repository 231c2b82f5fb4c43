package retry

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// BackOff returns the wait before the n-th retry, starting with 1: MinWait × 2^(n-1), at most
// MaxWait, with jitter. random returns values in [0,1).
func BackOff(rules *function.RetryPolicy, n int, random func() float64) time.Duration {
	wait := ExponentialDelay(rules.MinWait, rules.MaxWait, n)
	switch rules.Jitter {
	case function.FullJitter:
		return Jitter(wait, random())
	case function.EqualJitter:
		return wait - Jitter(wait/2, random())
	}
	return wait
}

// ExponentialDelay returns least × 2^(n-1), limited to 0 and most.
func ExponentialDelay(least, most time.Duration, n int) time.Duration {
	least, most = max(0, least), max(0, most)
	shift := max(1, n) - 1
	if least == 0 || most == 0 {
		return 0
	}
	if least > most>>shift { // a shift of 63 and more leaves nothing
		return most
	}
	return least << shift
}

// Jitter returns wait × random.
func Jitter(wait time.Duration, random float64) time.Duration {
	switch {
	case random >= 1:
		return wait
	case random > 0:
		return min(wait, time.Duration(random*float64(wait)))
	}
	return 0
}

// MaxAfter is the longest wait that a response can ask for.
const MaxAfter = time.Hour

// After returns the wait that a response asks for instead of BackOff: the Retry-After of a 429
// or 503, in seconds or as a date, between MinWait and MaxAfter.
func After(rules *function.RetryPolicy, status int, header http.Header, now time.Time) (wait time.Duration, asked bool) {
	if status != http.StatusTooManyRequests && status != http.StatusServiceUnavailable {
		return 0, false
	}
	text := strings.TrimSpace(header.Get("Retry-After"))
	wait, asked = parseDelaySeconds(text)
	if !asked {
		at, err := http.ParseTime(text)
		if err != nil {
			return 0, false
		}
		wait = min(at.Sub(now), MaxAfter)
	}
	return max(wait, rules.MinWait, 0), true
}

// parseDelaySeconds parses delay-seconds (RFC 9110): any number of digits.
func parseDelaySeconds(text string) (time.Duration, bool) {
	if text == "" || strings.Trim(text, "0123456789") != "" {
		return 0, false
	}
	n, _ := strconv.ParseUint(text, 10, 64) // the largest value if the number is too large
	return time.Duration(min(n, uint64(MaxAfter/time.Second))) * time.Second, true
}
