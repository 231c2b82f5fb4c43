// Keeper is a server of which only one copy may run. It keeps lines in files of its working directory:
//
//	written   has each line of POST /write before its response
//	saved     is read at the start, and replaced at SIGTERM. Until then, the lines of POST /hold are only in memory.
//	ledger    has "EVENT VERSION PID PARENT" for the events start, overlap, save and end
//
// A response is "VERSION PID".
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

var (
	version = flag.Int("version", 0, "the number in responses and in the ledger")
	delay   = flag.Duration("delay", 200*time.Millisecond, "how long the start takes, and the save")
	broken  = flag.Bool("broken", false, "exit instead of listening")
)

func main() {
	flag.Parse()
	stopped, release := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer release()
	ledger := open("ledger")
	parent := os.Getppid()
	note := func(event string) {
		_, err := fmt.Fprintln(ledger, event, *version, os.Getpid(), parent)
		check(err)
	}
	// The kernel also releases the lock of a copy that is killed, and so cannot note its end.
	if syscall.Flock(int(ledger.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		note("overlap")
	}
	note("start")
	held, err := io.ReadAll(open("saved"))
	check(err)
	time.Sleep(*delay)
	if *broken {
		note("end")
		log.Fatal("this version is broken")
	}

	held = serve(stopped, held)

	signal.Reset(syscall.SIGTERM) // like many servers, it gives up its save at a second signal
	note("save")
	time.Sleep(*delay)
	check(os.WriteFile("saved.new", held, 0o644))
	check(os.Rename("saved.new", "saved"))
	note("end")
	check(ledger.Close())
}

// serve answers requests until stopped is done. It returns held with the lines that it has added.
func serve(stopped context.Context, held []byte) []byte {
	var mu sync.Mutex
	written := open("written")
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		line, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		switch r.URL.Path {
		case "/write":
			_, err = written.Write(line)
			check(err)
		case "/hold":
			held = append(held, line...)
		}
		fmt.Fprintln(w, *version, os.Getpid())
	})}
	listener, err := net.Listen("tcp", "127.0.0.1:"+os.Getenv("PORT"))
	check(err)
	go func() { _ = server.Serve(listener) }()
	<-stopped.Done()
	check(server.Shutdown(context.Background()))
	return held
}

func open(name string) *os.File {
	file, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o644)
	check(err)
	return file
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
