package main

import (
	"os"
	"strings"
	"testing"
)

// make faults runs only at night, and a change of the code can make a fault miss its place.
func TestEachFaultHasItsPlace(t *testing.T) {
	for _, f := range faults {
		source, err := os.ReadFile("../../" + f.file)
		if n := strings.Count(string(source), f.before); err != nil || n != 1 {
			t.Errorf("%s: %s contains %q %d times, want once (%v)", f.guarantee, f.file, f.before, n, err)
		}
	}
}
