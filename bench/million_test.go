package main

import (
	"testing"
	"time"
)

func TestSlowestRateFindsAStallAcrossTwoMinutes(t *testing.T) {
	var arrivals []time.Duration
	for at := time.Duration(0); at < 3*time.Minute; at += time.Second {
		if at < 45*time.Second || at >= 75*time.Second {
			arrivals = append(arrivals, at)
		}
	}
	if got := slowestRate(arrivals, time.Minute); got != 0.5 {
		t.Errorf("got %v a second, want 0.5", got)
	}
}
