// Command fibonacci is a plain HTTP server, like the sample function of SlimFaas. The headers
// of a response contain the name of the pod, the start time of the process, and the highest
// number of concurrent requests.
//
//	GET  /hello/NAME         responds with Hello NAME
//	POST /fibonacci          responds to {"input":N} with {"result":the Nth number}
//	?ms=N                    waits for N ms before the response
//
// If START_AFTER is set to a duration, the server listens only after that time.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// defaultListen is the upstream_url of fwatchdog. Without fwatchdog, LISTEN=:8080 is set.
	defaultListen = "127.0.0.1:3000"
	maxPause      = time.Minute
	// drainTimeout limits running requests after SIGTERM.
	drainTimeout = 30 * time.Second
	// maxInput is the highest input whose result fits into 64 bits.
	maxInput = 93
)

var (
	pod     = os.Getenv("HOSTNAME")
	started string
	// running is the number of concurrent requests, maxRunning the highest one so far.
	running, maxRunning atomic.Int64
)

func main() {
	listen := os.Getenv("LISTEN")
	if listen == "" {
		listen = defaultListen
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if text := os.Getenv("START_AFTER"); text != "" {
		after, err := time.ParseDuration(text)
		if err != nil {
			log.Fatalf("START_AFTER: %v", err)
		}
		select {
		case <-time.After(after):
		case <-ctx.Done():
			return
		}
	}
	started = time.Now().UTC().Format(time.RFC3339Nano)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /hello/{name}", prepare(hello))
	mux.HandleFunc("POST /fibonacci", prepare(fibonacci))
	server := &http.Server{Addr: listen, Handler: mux}
	done := make(chan struct{})
	go func() {
		defer close(done)
		<-ctx.Done()
		ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
		defer cancel()
		if err := server.Shutdown(ctx); err != nil {
			log.Print(err)
		}
	}()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		log.Fatal(err)
	}
	<-done
}

// prepare counts the request, waits for the requested time, and sets the headers that
// identify this process.
func prepare(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		n := running.Add(1)
		defer running.Add(-1)
		for old := maxRunning.Load(); n > old && !maxRunning.CompareAndSwap(old, n); {
			old = maxRunning.Load()
		}
		if ms, err := strconv.ParseUint(r.URL.Query().Get("ms"), 10, 32); err == nil {
			select {
			case <-time.After(min(time.Duration(ms)*time.Millisecond, maxPause)):
			case <-r.Context().Done():
				return
			}
		}
		h := w.Header()
		h.Set("X-Pod", pod)
		h.Set("X-Started", started)
		h.Set("X-Most", strconv.FormatInt(maxRunning.Load(), 10))
		next(w, r)
	}
}

func hello(w http.ResponseWriter, r *http.Request) {
	fmt.Fprintf(w, "Hello %.100s\n", r.PathValue("name"))
}

func fibonacci(w http.ResponseWriter, r *http.Request) {
	var q struct{ Input int }
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<10)).Decode(&q); err != nil || q.Input < 0 || q.Input > maxInput {
		http.Error(w, fmt.Sprintf(`expected {"input":N}, N from 0 to %d`, maxInput), http.StatusBadRequest)
		return
	}
	a, b := uint64(0), uint64(1)
	for range q.Input {
		a, b = b, a+b
	}
	fmt.Fprintf(w, `{"result":%d}`+"\n", a)
}
