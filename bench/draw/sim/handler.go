package main

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"sync"
	"time"
)

// serveHandler is the function of a real run. It responds after the duration in the query, with
// the time at which it got the request. It stays connected to a census for as long as it lives.
func serveHandler(censusAddr string, startup time.Duration) error {
	conn, err := net.Dial("tcp", censusAddr)
	if err != nil {
		return err
	}
	defer conn.Close()
	time.Sleep(varyStartup(startup, rand.Float64()))
	return http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		began := time.Now()
		duration, _ := time.ParseDuration(r.URL.RawQuery) // probes have none
		time.Sleep(duration)
		fmt.Fprint(w, began.UnixNano())
	}))
}

// takeCensus reports the life of each handler. It returns once l is closed and all have ended.
func takeCensus(l net.Listener, report func(created, ended time.Time)) {
	var living sync.WaitGroup
	defer living.Wait()
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		living.Go(func() {
			defer conn.Close()
			created := time.Now()
			_, _ = io.Copy(io.Discard, conn)
			report(created, time.Now())
		})
	}
}
