// Command worker is the function that processes the records of package ledgertest. Like most
// programs, it does not finish its requests after SIGTERM.
//
//	GET  /        responds with the version
//	POST /        processes the record in the body
//	version       in the environment: the name of this version
//	listen_after  in the environment: how long after the start it begins to listen
//	crash         in the environment: if set, it exits with 1 instead of listening
//	compute       in the environment: if set, each record keeps a goroutine computing
//	save          in the environment: a record that it processes after SIGTERM
package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"
)

var (
	version = os.Getenv("version")
	replica = cmp.Or(os.Getenv("HOSTNAME"), strconv.Itoa(os.Getpid()))
	client  = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
)

func main() {
	if record := os.Getenv("save"); record != "" {
		go saveAtStop(record)
	}
	listenAfter, _ := time.ParseDuration(os.Getenv("listen_after"))
	time.Sleep(listenAfter)
	if os.Getenv("crash") != "" {
		log.Fatal("this version cannot start")
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, version) })
	mux.HandleFunc("POST /", func(w http.ResponseWriter, r *http.Request) {
		if os.Getenv("compute") != "" {
			go compute(r.Context())
		}
		record, err := io.ReadAll(r.Body)
		if err == nil {
			err = process(r.Context(), string(record))
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Write(record)
	})
	log.Fatal(http.ListenAndServe(cmp.Or(os.Getenv("LISTEN"), "127.0.0.1:"+cmp.Or(os.Getenv("PORT"), "3000")), mux))
}

// process requests the URL that a record consists of. The work lasts until the ledger responds.
func process(ctx context.Context, record string) error {
	query := url.Values{"replica": {replica}, "version": {version}}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, record+"?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

func compute(ctx context.Context) {
	for ctx.Err() == nil {
		sha256.Sum256(make([]byte, 1024))
	}
}

func saveAtStop(record string) {
	terminated := make(chan os.Signal, 1)
	signal.Notify(terminated, syscall.SIGTERM)
	<-terminated
	if err := process(context.Background(), record); err != nil {
		log.Fatal(err)
	}
	os.Exit(0)
}
