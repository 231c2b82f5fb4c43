package programtest

import (
	"os"
	"testing"
)

// Soak reports whether the tests run for `make soak`, which repeats load, crash
// and random tests far more often than `make test`.
var Soak = os.Getenv("SOAK") != ""

// Rounds returns how often a load, crash or random test repeats: short with
// `go test -short` (make check), soak in `make soak`, otherwise normal.
func Rounds(short, normal, soak int) int {
	switch {
	case Soak:
		return soak
	case testing.Short():
		return short
	}
	return normal
}

// SkipUnlessSoak skips a test that only `make soak` runs.
func SkipUnlessSoak(t testing.TB) {
	t.Helper()
	if !Soak {
		t.Skip("runs for a long time: make soak")
	}
}
