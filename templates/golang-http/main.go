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
	"syscall"
	"time"

	"handler/function"
)

// handlerUsesSignals is set by buildhandler.go. The stop is then left to the handler, because a running program cannot tell
// whether other code has caught a signal too, and is still saving its data.
const handlerUsesSignals = false

// connections has the open ones as its keys.
var connections sync.Map

func main() {
	server := &http.Server{
		Addr: net.JoinHostPort("127.0.0.1", cmp.Or(os.Getenv("http_port"), "8082")),
		// Not a ServeMux: it would redirect paths such as //x.
		Handler:   http.HandlerFunc(function.Handle),
		ConnState: trackConnection,
	}
	stop := make(chan os.Signal, 1)
	if !handlerUsesSignals {
		signal.Notify(stop, syscall.SIGTERM)
	}
	go func() {
		// No timeouts: fwatchdog has them. If this server closed an idle connection,
		// fwatchdog could be sending the next request on it.
		if err := server.ListenAndServe(); err != http.ErrServerClosed {
			log.Fatal(err)
		}
	}()
	<-stop
	finishRequests(server)
	// Unlike a return, this spares a listener in a build without buildhandler.go.
	signal.Stop(stop)
	_ = syscall.Kill(os.Getpid(), syscall.SIGTERM)
	<-stop
}

// finishRequests does not wait for requests whose client has left, because they may never end.
func finishRequests(server *http.Server) {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		err := server.Shutdown(ctx)
		cancel()
		if err == nil || !anyClientWaits() {
			return
		}
	}
}

func trackConnection(c net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		connections.Store(c, nil)
	case http.StateClosed, http.StateHijacked:
		connections.Delete(c)
	}
}

// anyClientWaits asks the sockets, because the context of a request stays alive until its body has been read.
func anyClientWaits() (waits bool) {
	for c := range connections.Range {
		raw, err := c.(syscall.Conn).SyscallConn()
		if err != nil {
			continue
		}
		_ = raw.Control(func(fd uintptr) { // fails if the connection is closed
			n, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
			waits = waits || n > 0 || err == syscall.EAGAIN
		})
	}
	return waits
}
