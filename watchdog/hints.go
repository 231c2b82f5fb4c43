package watchdog

import (
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/portfinder"
)

// modeHintInterval limits how often processes are examined.
const modeHintInterval = 10 * time.Second

// newWrongModeDetector returns a function that examines the process of a request that takes long. If it
// listens on a port, it is probably an HTTP server, which needs mode=http. This is logged once.
func newWrongModeDetector(log *logger) (inspectProcess func(pid int)) {
	var mu sync.Mutex
	var last time.Time
	logged := false
	return func(pid int) {
		if !mu.TryLock() {
			return
		}
		defer mu.Unlock()
		if logged || time.Since(last) < modeHintInterval {
			return
		}
		last = time.Now()
		if found := portfinder.ListenerURLs(pid, false); len(found) > 0 {
			logged = true
			log.warnf("the process of a request that takes long listens at %s: if it is an HTTP server, set mode=http and upstream_url=%s",
				strings.Join(found, ", "), found[0])
		}
	}
}
