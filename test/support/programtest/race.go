package programtest

import (
	"os"
	"strings"
	"testing"
)

// RaceFwatchdog reports whether fwatchdog is built with the race detector, as in `make test-race`.
var RaceFwatchdog = os.Getenv("RACE_FWATCHDOG") != ""

// raceOptions end a program at its first race, so that a test also fails if the report goes
// elsewhere than to the Log. They turn off the pause of one second before each exit.
const raceOptions = "GORACE=halt_on_error=1 atexit_sleep_ms=0"

// checkRaces fails the test if the output of a program has a report of the race detector.
func checkRaces(t testing.TB, output string) {
	if _, report, found := strings.Cut(output, "WARNING: DATA RACE"); found {
		t.Errorf("the program has a data race:%s", Clip(report))
	}
}
