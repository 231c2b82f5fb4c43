package guard

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestDefaultReserveStaysSmallOnALargeMachine(t *testing.T) {
	const gib = 1 << 30
	for name, c := range map[string]struct {
		monitor string
		isSet   bool // the user has set the value of the default
		limit   uint64
		// What is free in the first sample, and after a request has started.
		idle, free uint64
		tripped    string // the threshold in the log
	}{
		"a large disk":          {monitor: "disk space", limit: 1000 * gib, idle: 9 * gib, free: 257 * mib},
		"a large, full disk":    {monitor: "disk space", limit: 1000 * gib, idle: 9 * gib, free: 255 * mib, tripped: "256 MiB"},
		"a small disk":          {monitor: "disk space", limit: gib, idle: gib, free: 11 * mib},
		"a small, full disk":    {monitor: "disk space", limit: gib, idle: gib, free: 10 * mib, tripped: "1%"},
		"min_disk is set":       {monitor: "disk space", isSet: true, limit: 1000 * gib, idle: 20 * gib, free: 9 * gib, tripped: "1%"},
		"many inodes":           {monitor: "inodes", limit: 65e6, idle: 1e6, free: 17_000},
		"many inodes, few free": {monitor: "inodes", limit: 65e6, idle: 1e6, free: 16_000, tripped: "16384"},
		"inodes with min_disk":  {monitor: "inodes", isSet: true, limit: 65e6, idle: 1e6, free: 600_000, tripped: "1%"},
		"much memory":           {monitor: "memory", limit: 256 * gib, idle: 250 * gib, free: 5 * gib},
		"much memory, used":     {monitor: "memory", limit: 256 * gib, idle: 250 * gib, free: 3 * gib, tripped: "all but 4096 MiB"},
		"a model that fills it": {monitor: "memory", limit: 256 * gib, idle: 2 * gib, free: gib},
		"little memory":         {monitor: "memory", limit: 10 * gib, idle: 9 * gib, free: 1000 * mib, tripped: "90%"},
		"max_memory is set":     {monitor: "memory", isSet: true, limit: 256 * gib, idle: 250 * gib, free: 25 * gib, tripped: "90%"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{MaxMemory: threshold(t, "90%"), MinFreeDisk: threshold(t, "1%")}
			if !c.isSet {
				cfg.Defaults = map[ResourceKind]bool{Memory: true, Disk: true}
			}
			var m *resourceMonitor
			for _, s := range New(cfg).samplers {
				for _, other := range s.monitors {
					if other.name == c.monitor {
						m = other
					}
				}
			}
			synctest.Test(t, func(t *testing.T) {
				source := new(fakeSource)
				source.set(c.limit-c.idle, c.limit)
				m.source = source
				g, l := runGuard(t, m)
				enter(g)
				source.set(c.limit-c.free, c.limit)
				advance(time.Minute)
				if _, _, tripped := g.Tripped(); tripped != (c.tripped != "") {
					t.Fatalf("tripped: %v\n%s", tripped, l)
				}
				if c.tripped != "" && l.with("threshold "+c.tripped+":") == 0 {
					t.Errorf("the log does not name the threshold %s:\n%s", c.tripped, l)
				}
			})
		})
	}
}
