package watchdog

import (
	"context"
	"net/http"
	"runtime"
	"runtime/debug"
	runtimemetrics "runtime/metrics"
	"time"

	"github.com/weir-run/weir/internal/wait"
)

// releaseDelay is the time without scrapes and requests after which the memory of a scrape is
// released. It is longer than the interval of weir's scrapes, which would only map it again.
const releaseDelay = 1500 * time.Millisecond

// releaseAfterScrapes returns a handler that calls metrics, and releases the pages of the program
// file that a scrape maps if the watchdog is idle.
func (w *Watchdog) releaseAfterScrapes(metrics http.Handler) http.Handler {
	if !w.ownsProcess() {
		return metrics
	}
	timer := time.AfterFunc(time.Hour, func() {
		if s := w.limiter.Stats(); s.Running == 0 && time.Since(s.LastStart) > releaseDelay {
			releaseStartupMemory()
		}
	})
	timer.Stop()
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		metrics.ServeHTTP(rw, r)
		timer.Reset(releaseDelay)
	})
}

const (
	// trimDelay keeps the release of memory out of the way of a request that follows a stop at once.
	trimDelay = 20 * time.Millisecond
	// trimInterval is the interval of checks whether there is memory to release.
	trimInterval = 500 * time.Millisecond
	// Memory is released again after trimGarbage was allocated, by about five scrapes, or after trimGoroutines
	// have ended, as they do with the connections of clients.
	trimGarbage    = 1 << 20
	trimGoroutines = 16
)

// keepMemoryLow returns all unused memory to the operating system until ctx is done. The runtime alone would
// keep the heap of the last load for minutes, and then let scrapes fill 8 MB.
func keepMemoryLow(ctx context.Context) {
	allocated := []runtimemetrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	var due uint64
	goroutines := 0
	for pause := trimDelay; wait.For(ctx, pause) == nil; pause = trimInterval {
		runtimemetrics.Read(allocated)
		total, running := allocated[0].Value.Uint64(), runtime.NumGoroutine()
		if goroutines = max(goroutines, running); total < due && goroutines-running < trimGoroutines {
			continue
		}
		due, goroutines = total+trimGarbage, running
		runtime.GC() // a sync.Pool is empty after two collections
		debug.FreeOSMemory()
		if ctx.Err() == nil {
			releaseStartupMemory()
		}
	}
}
