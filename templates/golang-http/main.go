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
	"sync/atomic"
	"syscall"
	"time"

	"handler/function"
)

// handlerCatchesSIGTERM is set by buildhandler.go.
const handlerCatchesSIGTERM = false

// abandonedTime is how long a stop waits for handlers whose clients have all left. They may never return.
const abandonedTime = 2 * time.Second

// awaited counts the running requests that still have their client.
var awaited atomic.Int64

func handle(w http.ResponseWriter, r *http.Request) {
	awaited.Add(1)
	stopWatching := context.AfterFunc(r.Context(), func() { awaited.Add(-1) })
	defer func() {
		if stopWatching() {
			awaited.Add(-1)
		}
	}()
	function.Handle(w, r)
}

func main() {
	server := &http.Server{
		Addr: net.JoinHostPort("127.0.0.1", cmp.Or(os.Getenv("http_port"), "8082")),
		// Not a ServeMux: it would redirect paths such as //x.
		Handler: http.HandlerFunc(handle),
	}
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	go finishRequestsAndExit(server, stop)
	// No timeouts: fwatchdog has them. If this server closed an idle connection,
	// fwatchdog could be sending the next request on it.
	if err := server.ListenAndServe(); err != http.ErrServerClosed {
		log.Fatal(err)
	}
	select {} // until the signal or the handler ends the process
}

// finishRequestsAndExit leaves the exit to a handler that catches the signal, because it may still be saving its data.
func finishRequestsAndExit(server *http.Server, stop chan os.Signal) {
	<-stop
	for {
		hasClients := awaited.Load() > 0 // fwatchdog disconnects those that take too long
		ctx, cancel := context.WithTimeout(context.Background(), abandonedTime)
		err := server.Shutdown(ctx)
		cancel()
		if err == nil || !hasClients {
			break
		}
	}
	signal.Stop(stop)
	if !handlerCatchesSIGTERM {
		// Unlike os.Exit, this spares a library that catches the signal.
		_ = syscall.Kill(os.Getpid(), syscall.SIGTERM)
	}
}
