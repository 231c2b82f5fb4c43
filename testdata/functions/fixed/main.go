// Command fixed is an HTTP server that ignores $PORT, and listens at the addresses in its arguments. After
// SIGTERM it keeps them for a moment, like a server that finishes its work.
package main

import (
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	for _, address := range os.Args[1:] {
		l, err := net.Listen("tcp", address)
		if err != nil {
			log.Fatal(err)
		}
		go func() {
			log.Fatal(http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprintf(w, "%s from process %d\n", os.Getenv("GREETING"), os.Getpid())
			})))
		}()
	}
	<-stop
	time.Sleep(100 * time.Millisecond)
}
