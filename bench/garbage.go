package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/http"
	"runtime"
	"time"
)

// garbageHandler is a Go server with a cache. Each request fills a buffer, waits as if for a database,
// and leaves the buffer to the garbage collector.
func garbageHandler(addr string, _ []string) error {
	cache := bytes.Repeat([]byte{1}, 88<<20)
	return http.ListenAndServe(addr, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		buffer := bytes.Clone(cache[:4<<20])
		time.Sleep(50*time.Millisecond + rand.N(100*time.Millisecond))
		runtime.KeepAlive(buffer)
		fmt.Fprintln(w, "done")
	}))
}
