package proxy

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// TestLongBodies has more clients than there are pipes, and lengths around the limits of buffers and pipes.
func TestLongBodies(t *testing.T) {
	content := make([]byte, 3<<20)
	rand.NewChaCha8([32]byte{}).Read(content)
	forBothEntryPoints(t, func(t *testing.T, via entryPoint) {
		f := httpUpstream(t, via, func(w http.ResponseWriter, r *http.Request) {
			n, _ := strconv.Atoi(r.URL.Path[1:])
			w.Header().Set("Content-Length", strconv.Itoa(n))
			w.Write(content[len(content)-n:])
		})
		var clients sync.WaitGroup
		for client := range 24 {
			clients.Go(func() {
				for _, n := range []int{readBufferSize - 12, readBufferSize + minSpliceSize - 130, largeBufferSize - 12, 1<<20 + 1} {
					n += client
					if _, body, err := get(t, f.Server, "/"+strconv.Itoa(n)); err != nil || body != string(content[len(content)-n:]) {
						t.Errorf("%d bytes: got %d others, %v", n, len(body), err)
					}
				}
			})
		}
		clients.Wait()
	})
}

// TestLongBodyOfWrongLength: a client gets neither too little without an error, nor what follows the body.
func TestLongBodyOfWrongLength(t *testing.T) {
	const length = 200 << 10
	for _, sent := range []int{length - 1, length / 2, length + 100} {
		url := rawUpstream(t, func(c net.Conn, br *bufio.Reader) {
			for {
				if _, _, err := readRequest(br); err != nil {
					return
				}
				fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", length, (strings.Repeat("a", length) + strings.Repeat("b", 100))[:sent])
				if sent < length {
					return
				}
			}
		})
		f := newProxyServer(t, viaServe, newProxy(t, url))
		c := send(t, f.Server, "")
		in := bufio.NewReader(c)
		for range 2 {
			io.WriteString(c, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
			_, body, err := readResponse(in, http.MethodGet)
			if (err == nil) != (sent > length) || bytes.ContainsRune([]byte(body), 'b') {
				t.Fatalf("%d of %d bytes: got %d, %v", sent, length, len(body), err)
			}
			if err != nil {
				break
			}
		}
	}
}
