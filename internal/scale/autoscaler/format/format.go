// Package format writes the counts and durations in the explanations of the autoscaler and its policy.
package format

import (
	"strconv"
	"strings"
	"time"
)

// Plural returns one if n is 1, and otherwise many.
func Plural[N int | float64](n N, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// Count writes a number with a noun whose plural ends in s, such as "2 calls".
func Count(n int, noun string) string { return strconv.Itoa(n) + " " + Plural(n, noun, noun+"s") }

// Replicas writes a number of replicas, such as "1 replica".
func Replicas(n int) string { return Count(n, "replica") }

// Duration writes whole seconds as a label accepts them, such as "1h 30m".
func Duration(d time.Duration) string {
	d = RoundToSeconds(d)
	var parts []string
	for _, unit := range []struct {
		name   string
		length time.Duration
	}{{"d", 24 * time.Hour}, {"h", time.Hour}, {"m", time.Minute}, {"s", time.Second}} {
		if d >= unit.length {
			parts = append(parts, strconv.Itoa(int(d/unit.length))+unit.name)
			d %= unit.length
		}
	}
	if len(parts) == 0 {
		return "0s"
	}
	return strings.Join(parts, " ")
}

// RoundToSeconds rounds d to whole seconds.
func RoundToSeconds(d time.Duration) time.Duration { return d.Round(time.Second) }
