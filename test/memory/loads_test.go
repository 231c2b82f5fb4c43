package memory_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// overload is how many times weir's memory limit each load would need.
const overload = 2

// maxOfferTime ends a load whose calls weir accepts only slowly, because other loads have taken its memory.
const maxOfferTime = time.Minute

// A load returns when it has offered all its work. Its function has its name.
type load func(r *rig, name string, random *rand.Rand)

func between(random *rand.Rand, lowKiB, highKiB int) int {
	return lowKiB<<10 + random.IntN((highKiB-lowKiB)<<10)
}

// repeat calls do from several clients, until work of this size each exceeds the memory.
func (r *rig) repeat(size, clients int, do func()) {
	var left atomic.Int64
	left.Store(int64(overload * r.limit / (size + 32<<10)))
	began := time.Now()
	var all sync.WaitGroup
	for range clients {
		all.Go(func() {
			for left.Add(-1) >= 0 && !r.Exited() && time.Since(began) < maxOfferTime {
				do()
			}
		})
	}
	all.Wait()
}

var loads = map[string]load{
	"large-calls": func(r *rig, name string, random *rand.Rand) {
		size := between(random, 300, 1000)
		r.repeat(size, 8<<random.IntN(8), func() { r.submit(name, "stall", size, 0, "") })
	},
	"small-calls": func(r *rig, name string, random *rand.Rand) {
		size := between(random, 8, 60)
		r.repeat(2*size, 16, func() { r.submit(name, "stall", size, 0, "") })
	},
	"responses": func(r *rig, name string, random *rand.Rand) {
		size := between(random, 300, 1000)
		r.repeat(size, 16, func() { r.submit(name, "stall", 100, size, r.backend) })
	},
	"requests": func(r *rig, name string, random *rand.Rand) {
		size := between(random, 30, 64)
		r.repeat(size, 8, func() { r.open(name, "stall", "", size, 0) })
	},
	"uploads": func(r *rig, name string, _ *rand.Rand) {
		r.repeat(200<<10, 8, func() { r.open(name, "stall-upload", "", 300<<10, 0) })
	},
	"downloads": func(r *rig, name string, _ *rand.Rand) {
		r.repeat(512<<10, 8, func() { r.open(name, "length", "", 0, 1<<20) })
	},
	"failures":   failRecords,
	"readers":    readResults,
	"http2":      uploadWithHTTP2,
	"events":     streams("stall&events", ""),
	"websockets": streams("stall", "Connection: Upgrade\r\nUpgrade: websocket\r\n"),
}

// uploadWithHTTP2 shares connections between requests, whose bodies arrive without being read.
func uploadWithHTTP2(r *rig, name string, random *rand.Rand) {
	transport := &http.Transport{Protocols: &http.Protocols{}}
	transport.Protocols.SetUnencryptedHTTP2(true)
	r.t.Cleanup(transport.CloseIdleConnections)
	size := between(random, 100, 400)
	r.repeat(size/2, 8, func() {
		sent := make(chan struct{})
		markSent := sync.OnceFunc(func() { close(sent) })
		ctx := httptrace.WithClientTrace(r.t.Context(), &httptrace.ClientTrace{WroteHeaders: markSent})
		request, _ := http.NewRequestWithContext(ctx, http.MethodPut, r.URL+"/function/"+name+"?stall-upload", bytes.NewReader(zeros[:size]))
		r.clients.Go(func() {
			defer markSent()
			response, err := transport.RoundTrip(request)
			if err != nil {
				r.count(name, err.Error())
				return
			}
			defer response.Body.Close()
			r.count(name, outcomeOf(response, 0))
		})
		<-sent
	})
}

// streams have large cookies, so that memory runs out before the descriptors do.
func streams(query, header string) load {
	return func(r *rig, name string, random *rand.Rand) {
		cookie, size := between(random, 12, 24), between(random, 1, 30)
		r.repeat(2*cookie, 8, func() { r.open(name, query, header+"Cookie: "+strings.Repeat("c", cookie)+"\r\n", 0, size) })
	}
}

// open sends a request, whose client reads the body of a successful response only after the release. It returns when the
// header of a GET's response has arrived.
func (r *rig) open(function, query, header string, body, prints int) {
	conn := r.dial(function)
	if conn == nil {
		return
	}
	method, responded := http.MethodPut, make(chan struct{})
	if body == 0 {
		method = http.MethodGet
		defer func() { <-responded }()
	}
	fmt.Fprintf(conn, "%s /function/%s?print=%d&%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n%s\r\n", method, function, prints, query, body, header)
	r.clients.Go(func() { conn.Write(zeros[:body]) })
	r.clients.Go(func() {
		defer conn.Close()
		in := bufio.NewReader(conn)
		response, err := http.ReadResponse(in, nil)
		close(responded)
		if err != nil {
			r.count(function, "no response")
			return
		}
		if response.StatusCode <= http.StatusOK {
			<-r.released
		}
		if response.StatusCode == http.StatusSwitchingProtocols {
			response.Body = io.NopCloser(in)
		}
		r.count(function, outcomeOf(response, prints))
	})
}
