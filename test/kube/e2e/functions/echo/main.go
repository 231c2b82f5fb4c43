// Command echo is the function of the end-to-end tests. The headers of a response contain the
// name of the pod, the start time of the process, the number of its responses, and how many
// requests were running when this one arrived, including itself.
//
//	GET  /            responds with hello
//	POST /            responds with the request body
//	?ms=N             waits for N ms before the response
//	?status=N         responds with this status
//	?report=URL       sends a POST request to URL/begin before the wait, and to URL/end after
//	                  it; if one of them does not get 200, responds with that status
//	?progress=TEXT    reports this progress of an asynchronous call before the wait
//	POST /alloc?mb=N  allocates N MiB, and never frees them
//	POST /decode      takes "MIB MS" as its body: waits for MS ms, and then uses MIB MiB for 300 ms
//	POST /crash       exits with 2
//	POST /sicken      makes / respond with 500 from now on
//	GET /sse?n=N&ms=M sends N events, with M ms between them
//	GET /metrics      responds with one sample for Prometheus
//	GET /ready        responds with 200, or with 503 after /prestop
//	GET /prestop?ms=N makes /ready fail and responses of / close their connection, then waits N ms
//	sleep_duration    in the environment: how long responses of / wait without ?ms
//	warm_up           in the environment: how long after the start / responds with 503
//	listen_after      in the environment: how long after the start it begins to listen
//	Upgrade: …        sends back every byte until the connection is closed
package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// defaultListen is the upstream_url of fwatchdog. Without fwatchdog, LISTEN=:8080 is set.
	defaultListen = "127.0.0.1:3000"
	maxPause      = 10 * time.Minute
	// drainTimeout limits running requests after SIGTERM. With fwatchdog there are none.
	drainTimeout = 30 * time.Second
)

var (
	pod = os.Getenv("HOSTNAME")
	// sleepDuration is that of OpenFaaS's function sleep.
	sleepDuration, _ = time.ParseDuration(os.Getenv("sleep_duration"))
	warmUp, _        = time.ParseDuration(os.Getenv("warm_up"))
	warmAt           = time.Now().Add(warmUp)
	started          = time.Now().UTC().Format(time.RFC3339Nano)
	served           atomic.Int64
	running          atomic.Int64
	stopping, sick   atomic.Bool
)

func main() {
	listen := os.Getenv("LISTEN")
	if listen == "" {
		listen = defaultListen
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/", echo)
	mux.HandleFunc("/sse", events)
	mux.HandleFunc("POST /alloc", alloc)
	mux.HandleFunc("POST /decode", decode)
	mux.HandleFunc("POST /crash", func(http.ResponseWriter, *http.Request) { os.Exit(2) })
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "echo_responses_total", served.Load()) })
	mux.HandleFunc("POST /sicken", func(http.ResponseWriter, *http.Request) { sick.Store(true) })
	mux.HandleFunc("GET /ready", ready)
	mux.HandleFunc("GET /prestop", preStop)
	server := &http.Server{Addr: listen, Handler: mux}
	done := make(chan struct{})
	go func() {
		defer close(done)
		terminated := make(chan os.Signal, 1)
		signal.Notify(terminated, syscall.SIGTERM)
		<-terminated
		ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
		defer cancel()
		if err := server.Shutdown(ctx); err != nil {
			log.Print(err)
		}
	}()
	listenAfter, _ := time.ParseDuration(os.Getenv("listen_after"))
	time.Sleep(listenAfter)
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		log.Fatal(err)
	}
	<-done
}

// number returns a query parameter, or 0 if it is missing or invalid.
func number(r *http.Request, name string) int {
	n, err := strconv.ParseUint(r.FormValue(name), 10, 31)
	if err != nil {
		return 0
	}
	return int(n)
}

// pause returns false if the client disconnects before ms milliseconds have passed.
func pause(r *http.Request, ms int) bool {
	if ms == 0 {
		return true
	}
	timer := time.NewTimer(min(time.Duration(ms)*time.Millisecond, maxPause))
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-r.Context().Done():
		return false
	}
}

// identify sets the headers that identify this process.
func identify(h http.Header) {
	h.Set("X-Pod", pod)
	h.Set("X-Started", started)
	h.Set("X-Served", strconv.FormatInt(served.Add(1), 10))
}

func echo(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Upgrade") != "" {
		upgrade(w, r)
		return
	}
	if sick.Load() {
		http.Error(w, "sick", http.StatusInternalServerError)
		return
	}
	if time.Now().Before(warmAt) {
		http.Error(w, "warming up", http.StatusServiceUnavailable)
		return
	}
	if stopping.Load() {
		w.Header().Set("Connection", "close")
	}
	identify(w.Header())
	w.Header().Set("X-Running", strconv.FormatInt(running.Add(1), 10))
	defer running.Add(-1)
	var body []byte
	var err error
	if r.Method == http.MethodPost || r.Method == http.MethodPut {
		body, err = io.ReadAll(r.Body)
		if err != nil {
			log.Printf("%s body: %v", r.Method, err)
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
	}
	if text := r.FormValue("progress"); text != "" {
		if _, err := http.Post(r.Header.Get("X-Weir-Progress-Url"), "text/plain", strings.NewReader(text)); err != nil {
			log.Print(err)
		}
	}
	status, reportURL := number(r, "status"), r.FormValue("report")
	if reportURL != "" {
		status = report(reportURL + "/begin")
	}
	if !pause(r, cmp.Or(number(r, "ms"), int(sleepDuration.Milliseconds()))) {
		return
	}
	if reportURL != "" && status == http.StatusOK {
		status = report(reportURL + "/end")
	}
	if status >= 200 && status <= 599 {
		w.WriteHeader(status)
	}
	if body == nil {
		body = []byte("hello\n")
	}
	w.Write(body)
}

func ready(w http.ResponseWriter, _ *http.Request) {
	if stopping.Load() {
		http.Error(w, "stopping", http.StatusServiceUnavailable)
	}
}

func preStop(_ http.ResponseWriter, r *http.Request) {
	stopping.Store(true)
	pause(r, number(r, "ms"))
}

func events(w http.ResponseWriter, r *http.Request) {
	identify(w.Header())
	w.Header().Set("Content-Type", "text/event-stream")
	out := http.NewResponseController(w)
	for i := range number(r, "n") {
		fmt.Fprintf(w, "data: %d\n\n", i)
		if out.Flush() != nil || !pause(r, number(r, "ms")) {
			return
		}
	}
}

// upgrade responds with 101, and then sends back every byte that it receives, with any
// protocol.
func upgrade(w http.ResponseWriter, r *http.Request) {
	conn, rw, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer conn.Close()
	h := http.Header{"Connection": {"Upgrade"}, "Upgrade": {r.Header.Get("Upgrade")}}
	identify(h)
	fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\n")
	h.Write(conn)
	fmt.Fprint(conn, "\r\n")
	in := bufio.NewReader(io.MultiReader(io.LimitReader(rw, int64(rw.Reader.Buffered())), conn))
	if _, err := io.Copy(conn, in); err != nil {
		log.Printf("upgraded connection: %v", err)
	}
}
