package main

import (
	"time"

	"github.com/weir-run/weir/internal/queue"
)

// Main is weir's main function, with a wrapper around the store of calls. A WEIR_ASYNC_MAX_AGE above a day
// also applies to callbacks.
func Main(wrapStore func(queue.Store) queue.Store) {
	changeWeir = func(w *weir) {
		if w.async != nil {
			w.async.wrapStore, w.async.callbackMaxAge = wrapStore, max(w.config.AsyncMaxAge, 24*time.Hour)
		}
	}
	main()
}
