// Package order compares values that package cmp cannot.
package order

import "time"

// TrueFirst is a comparison for sorting in which true comes before false.
func TrueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// FalseFirst is the reverse of TrueFirst.
func FalseFirst(a, b bool) int { return TrueFirst(b, a) }

// Latest returns the later time.
func Latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
