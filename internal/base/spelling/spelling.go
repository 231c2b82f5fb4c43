// Package spelling parses booleans, durations and percentages as people write them in labels, annotations and settings.
// It ignores white space around a value. It also suggests corrections for misspelled names.
package spelling

import (
	"strconv"
	"strings"
	"time"
)

// ParseBool accepts true, yes, on, t, y and 1, and their opposites, in any case.
func ParseBool(text string) (value, ok bool) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "true", "yes", "on", "t", "y", "1":
		return true, true
	case "false", "no", "off", "f", "n", "0":
		return false, true
	}
	return false, false
}

// ParseNumber accepts decimal numbers only: no NaN, infinity or hexadecimal.
func ParseNumber(text string) (float64, bool) {
	text = strings.TrimSpace(text)
	if strings.Trim(text, "0123456789.eE+-") != "" {
		return 0, false
	}
	f, err := strconv.ParseFloat(text, 64)
	return f, err == nil
}

// ParseFraction accepts a number such as 0.7, or the same as a percentage: 70%.
func ParseFraction(text string) (float64, bool) {
	if percent, found := strings.CutSuffix(strings.TrimSpace(text), "%"); found {
		f, ok := ParseNumber(percent)
		return f / 100, ok
	}
	return ParseNumber(text)
}

// maxDurationLength limits the length of a duration that is not in Go's format.
const maxDurationLength = 128

// ParseDuration accepts whole seconds, the format of time.ParseDuration, and numbers with units in any case, such
// as 5min, 1d, "2 hours" and "1h 30m". A day has 24 hours. Only the first two can be negative.
func ParseDuration(text string) (time.Duration, bool) {
	text = strings.TrimSpace(text)
	if _, err := strconv.ParseInt(text, 10, 64); err == nil {
		text += "s"
	}
	if d, err := time.ParseDuration(text); err == nil {
		return d, true
	}
	if text == "" || len(text) > maxDurationLength || mayBeMonths(text) {
		return 0, false
	}
	var total time.Duration
	for rest := strings.ToLower(text); ; {
		var number, name string
		number, rest = cutLeading(rest, "0123456789.")
		name, rest = cutLeading(strings.TrimLeft(rest, " \t"), "abcdefghijklmnopqrstuvwxyz")
		unit, times := parseDurationUnit(name)
		d, err := time.ParseDuration(number + unit)
		if times == 0 || err != nil || d > (1<<63-1-total)/times {
			return 0, false
		}
		total += d * times
		if rest == "" {
			return total, true
		}
		rest = strings.TrimPrefix(strings.TrimLeft(strings.TrimPrefix(rest, ","), " \t"), "and ")
	}
}

// cutLeading cuts text after the characters of set at its start.
func cutLeading(text, set string) (run, rest string) {
	rest = strings.TrimLeft(text, set)
	return text[:len(text)-len(rest)], rest
}

// parseDurationUnit returns a unit as a multiple of one of Go's. times is 0 if it is unknown.
func parseDurationUnit(name string) (unit string, times time.Duration) {
	switch name {
	case "ns", "us":
		return name, 1
	case "ms", "msec", "msecs", "millis", "millisecond", "milliseconds":
		return "ms", 1
	case "s", "sec", "secs", "second", "seconds":
		return "s", 1
	case "m", "min", "mins", "minute", "minutes":
		return "m", 1
	case "h", "hr", "hrs", "hour", "hours":
		return "h", 1
	case "d", "day", "days":
		return "h", 24
	case "w", "week", "weeks":
		return "h", 7 * 24
	}
	return "", 0
}

// mayBeMonths reports whether text is a number with the unit M, which means months to systemd.
func mayBeMonths(text string) bool {
	number, unit := cutLeading(text, "0123456789. ")
	return number != "" && unit == "M"
}

// WithCause appends a cause, unless it is empty, to a description of valid values.
func WithCause(expected, cause string) string {
	if cause == "" {
		return expected
	}
	return expected + "; " + cause
}
