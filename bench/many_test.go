package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestMain lets the test's program play the roles.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "role" {
		main()
		return
	}
	m.Run()
}

// TestManyApps is a small version of the case "many apps". MANY_BIN can name a directory with weir and fwatchdog.
func TestManyApps(t *testing.T) {
	if os.Getenv("MANY_APPS") == "" {
		t.Skip("needs MANY_APPS=1 and root; make test-cgroup2 runs it")
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	s := settings{self: self, dir: t.TempDir()}
	if bin := os.Getenv("MANY_BIN"); bin != "" {
		s.weir, s.fwatchdog = filepath.Join(bin, weirName), filepath.Join(bin, fwatchdogName)
	} else {
		s.weir, s.fwatchdog = programtest.BuildWeir(t), programtest.BuildFwatchdog(t)
	}
	// The sizes are small because hibernation is slow in an emulator. The apps need twice the limit, and the burst
	// alone exceeds it.
	c := crowd{apps: s.standIns(22, 16, 20), limit: 192 << 20, minNeed: 2 * 192 << 20, skewed: 5, atOnce: 12, afterReload: 11, minSleepers: 1}
	for _, sleep := range sleepModes {
		t.Run(sleep, func(t *testing.T) {
			h := c.host(sleep)
			if err := h.start(t.Context(), s); err != nil {
				t.Fatal(err)
			}
			var r report
			if err := h.close(c.measure(t.Context(), h, &r), ""); err != nil {
				t.Error(err)
			}
			if t.Failed() && os.Getenv("WEIR_GUEST") != "" { // the file ends with the guest
				t.Log(h.weir.out.String())
			}
			r.print(t.Output())
		})
	}
}
