// Command handler serves the function on loopback, for fwatchdog in http mode.
package main

import (
	"cmp"
	"context"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"handler/function"
)

// Go cannot tell whether the handler catches SIGTERM too. So the signal is caught only during a slow request, and is sent again
// when the requests have ended. At any other time, it has the effect that it would have without this file.
const (
	// slowRequestTime spares quick requests the cost of catching a signal. They end before fwatchdog sends it.
	slowRequestTime = 100 * time.Millisecond
	// saveTime is the least time between the two signals, for a handler that would give up its save at the second.
	saveTime = 3 * time.Second
)

var (
	// slowRequests counts those that still have their client. Any other may never end.
	slowRequests atomic.Int64
	// caught has a value when a slow request has caught the signal.
	caught = make(chan struct{}, 1)
)

func main() {
	server := &http.Server{
		Addr: net.JoinHostPort("127.0.0.1", cmp.Or(os.Getenv("http_port"), "8082")),
		// Not a ServeMux: it would redirect paths such as //x.
		Handler: http.HandlerFunc(handle),
	}
	go finishRequestsAtSignal(server)
	// No timeouts: fwatchdog has them. If this server closed an idle connection,
	// fwatchdog could be sending the next request on it.
	if err := server.ListenAndServe(); err != http.ErrServerClosed {
		log.Fatal(err)
	}
	for { // until the signal or the handler ends the process
		time.Sleep(time.Hour)
	}
}

func handle(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	var catching sync.WaitGroup
	catching.Add(1)
	timer := time.AfterFunc(slowRequestTime, func() {
		defer catching.Done()
		catchSignal(ctx)
	})
	defer func() {
		cancel()
		if !timer.Stop() {
			catching.Wait() // fwatchdog may signal as soon as it has the response
		}
	}()
	function.Handle(w, r)
}

// catchSignal keeps SIGTERM from ending the process until ctx is done.
func catchSignal(ctx context.Context) {
	slowRequests.Add(1)
	defer slowRequests.Add(-1)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM)
	context.AfterFunc(ctx, func() {
		signal.Stop(signals)
		close(signals)
	})
	for range signals {
		select {
		case caught <- struct{}{}:
		default:
		}
	}
}

func finishRequestsAtSignal(server *http.Server) {
	<-caught
	saved := time.After(saveTime)
	for {
		anyAwaited := slowRequests.Load() > 0
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		err := server.Shutdown(ctx)
		cancel()
		if err == nil || !anyAwaited {
			break
		}
	}
	<-saved
	for slowRequests.Load() > 0 { // an upgraded connection, for which Shutdown does not wait
		time.Sleep(slowRequestTime)
	}
	_ = syscall.Kill(os.Getpid(), syscall.SIGTERM)
}
