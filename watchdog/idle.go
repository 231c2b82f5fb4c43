package watchdog

import (
	"net/http"
	"time"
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
