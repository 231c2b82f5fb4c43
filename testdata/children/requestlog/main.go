// A handler, an HTTP server on $PORT, that writes a request log: it appends a line of
// JSON to the file $REQUEST_LOG when it has received a request, and another one when it
// responds or the client has disconnected. The response follows only after its line is on
// the disk. The query determines the response:
//
//	ms=N             send it after N ms
//	until=FILE       send it when this file exists
//	status=A,B,C     use the status at position X-Retry, or the last one
//	retry-after=TEXT add this header, unless the status is below 300
//	events           begin an event stream at once
//	size=N           send a body of N bytes
//	kill=handler     kill the handler, once for each n=…
//	kill=pod         kill the fwatchdog of the handler, once for each n=…
//	when=responded   kill it after the response, not before
package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// line is one line of the request log.
type line struct {
	At     int64  `json:"at"`    // Unix nanoseconds
	Event  string `json:"event"` // started, responded or disconnected
	Call   string `json:"call"`
	Retry  string `json:"retry"`
	Method string `json:"method"`
	URI    string `json:"uri"`
	Host   string `json:"host"`
	Body   string `json:"body"` // its hash
	Status int    `json:"status,omitempty"`
	Pid    int    `json:"pid"`
	Parent int    `json:"parent"`
}

func main() {
	path := os.Getenv("REQUEST_LOG")
	file, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY|os.O_SYNC, 0o644)
	if err != nil {
		log.Fatal(err)
	}
	// A ServeMux would redirect requests whose path is not clean.
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serve(w, r, file) })
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), handler))
}

func serve(w http.ResponseWriter, r *http.Request, file *os.File) {
	hash := sha256.New()
	if _, err := io.Copy(hash, r.Body); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	query := r.URL.Query()
	entry := line{
		Event: "started", Call: r.Header.Get("X-Call-Id"), Retry: r.Header.Get("X-Retry"), Method: r.Method, URI: r.RequestURI,
		Host: r.Host, Body: fmt.Sprintf("%x", hash.Sum(nil)), Pid: os.Getpid(), Parent: os.Getppid(),
	}
	entry.write(file)
	victim := ""
	if query.Has("kill") && createOnce(file.Name()+".killed-by-"+query.Get("n")) {
		victim = query.Get("kill")
	}
	if victim != "" && query.Get("when") != "responded" {
		kill(victim)
	}
	if query.Has("events") {
		w.Header().Set("Content-Type", "text/event-stream")
		_ = http.NewResponseController(w).Flush()
	}
	for query.Has("until") && r.Context().Err() == nil {
		if _, err := os.Stat(query.Get("until")); err == nil {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	ms, _ := strconv.Atoi(query.Get("ms"))
	select {
	case <-time.After(time.Duration(ms) * time.Millisecond):
	case <-r.Context().Done():
		entry.Event = "disconnected"
		entry.write(file)
		return
	}
	entry.Event, entry.Status = "responded", status(query, entry.Retry)
	entry.write(file)
	if after := query.Get("retry-after"); after != "" && entry.Status >= 300 {
		w.Header().Set("Retry-After", after)
	}
	size, _ := strconv.Atoi(query.Get("size"))
	body := strings.Repeat("x", size)
	if !query.Has("size") {
		body = fmt.Sprintf("%s %s %s\n", entry.Method, entry.URI, entry.Body)
	}
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(entry.Status)
	_, _ = io.WriteString(w, body)
	_ = http.NewResponseController(w).Flush()
	if victim != "" {
		kill(victim)
	}
}

// write appends the line in a single write.
func (l *line) write(file *os.File) {
	l.At = time.Now().UnixNano()
	text, err := json.Marshal(l)
	if err == nil {
		_, err = file.Write(append(text, '\n'))
	}
	if err != nil {
		log.Fatal(err)
	}
}

// status returns the status for an attempt. retry is the value of X-Retry.
func status(query url.Values, retry string) int {
	all := strings.Split(query.Get("status"), ",")
	n, _ := strconv.Atoi(retry)
	code, err := strconv.Atoi(all[max(0, min(n, len(all)-1))])
	if err != nil {
		return http.StatusOK
	}
	return code
}

// createOnce creates an empty file. It returns false if the file exists.
func createOnce(name string) bool {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		return false
	}
	_ = f.Close()
	return true
}

// kill kills this process, or its parent if victim is "pod". It does not return.
func kill(victim string) {
	pid := os.Getpid()
	if victim == "pod" {
		pid = os.Getppid()
	}
	_ = syscall.Kill(pid, syscall.SIGKILL)
	select {}
}
