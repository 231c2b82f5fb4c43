// Command fixed is an HTTP server that ignores $PORT, and listens at the addresses in its arguments. After
// SIGTERM it keeps them for a moment, like a server that finishes its work.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// listen replaces a Unix socket, as most servers do. With REUSEPORT set, it shares a port.
func listen(address string) (net.Listener, error) {
	if strings.HasPrefix(address, "/") {
		_ = os.Remove(address)
		return net.Listen("unix", address)
	}
	var config net.ListenConfig
	if os.Getenv("REUSEPORT") != "" {
		config.Control = func(_, _ string, c syscall.RawConn) error {
			return c.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
		}
	}
	return config.Listen(context.Background(), "tcp", address)
}

func main() {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	for _, address := range os.Args[1:] {
		l, err := listen(address)
		if err != nil {
			log.Fatal(err)
		}
		go func() {
			log.Fatal(http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if os.Getenv("REUSEPORT") != "" {
					w.Header().Set("Connection", "close") // so that the kernel chooses a server for each request
				}
				fmt.Fprintf(w, "%s from process %d\n", os.Getenv("GREETING"), os.Getpid())
			})))
		}()
	}
	<-stop
	time.Sleep(100 * time.Millisecond)
}
