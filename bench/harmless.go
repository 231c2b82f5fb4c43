package main

import (
	"bytes"
	"fmt"
	"net/http"
	"runtime"
	"time"
)

// harmlessHandler is a server whose requests mostly wait. Only /export needs much memory.
func harmlessHandler(addr string, _ []string) error {
	mux := http.NewServeMux()
	for path, d := range map[string]time.Duration{"/slow": 3 * time.Second, "/page": 50 * time.Millisecond} {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(d)
			fmt.Fprintln(w, "done")
		})
	}
	mux.HandleFunc("/tokens", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		sendRepeatedly(w, "data: token\n\n", 3*time.Second)
	})
	mux.HandleFunc("/export", func(w http.ResponseWriter, _ *http.Request) {
		rows := bytes.Repeat([]byte{1}, 150<<20)
		sendRepeatedly(w, "row\n", 10*time.Second)
		runtime.KeepAlive(rows)
	})
	return http.ListenAndServe(addr, mux)
}

// sendRepeatedly sends text ten times per second, for d or until the client has left.
func sendRepeatedly(w http.ResponseWriter, text string, d time.Duration) {
	const interval = 100 * time.Millisecond
	for range d / interval {
		fmt.Fprint(w, text)
		if http.NewResponseController(w).Flush() != nil {
			return
		}
		time.Sleep(interval)
	}
	fmt.Fprintln(w, "done")
}
