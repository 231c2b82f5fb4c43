// Package programs_test serves real programs of others with weir and fwatchdog, and has the tests that must wait long.
// They run only with PROGRAMS=1. make test-programs sets that, and installs what run.sh and package.json name.
package programs_test

import (
	"fmt"
	"os"
	"testing"
)

func TestMain(m *testing.M) {
	if os.Getenv("PROGRAMS") != "1" {
		fmt.Println("skipped: run make test-programs")
		return
	}
	m.Run()
}
