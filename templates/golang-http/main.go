// Command handler serves the function on loopback, for fwatchdog in http mode.
package main

import (
	"cmp"
	"log"
	"net"
	"net/http"
	"os"

	"handler/function"
)

func main() {
	server := &http.Server{
		Addr: net.JoinHostPort("127.0.0.1", cmp.Or(os.Getenv("http_port"), "8082")),
		// Not a ServeMux: it would redirect paths such as //x.
		Handler: http.HandlerFunc(function.Handle),
	}
	// No timeouts: fwatchdog has them. If this server closed an idle connection,
	// fwatchdog could be sending the next request on it.
	log.Fatal(server.ListenAndServe())
}
