package httpserver

import (
	"io"
	"net/http"
	"testing"
	"time"
)

// TestFirstRequestInPieces: a client with Nagle's algorithm sends the next piece only after an
// acknowledgement, which the kernel would delay.
func TestFirstRequestInPieces(t *testing.T) {
	const delay = 40 * time.Millisecond
	_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/await" {
			AwaitBody(w)
		}
		io.Copy(w, r.Body)
	})
	for _, pieces := range [][]string{
		{"GET / HTTP/1.0\r\n", "\r\n"},
		{"POST / HTTP/1.0\r\nContent-Length: 1\r\n\r\n", "a"},
		{"POST /await HTTP/1.0\r\nContent-Length: 1\r\n\r\n", "a"},
	} {
		fastest := delay // a busy machine makes some attempts slow, a delayed acknowledgement all
		for i := 0; i < 50 && fastest >= delay; i++ {
			c := dial(t, addr)
			c.SetNoDelay(false)
			start := time.Now()
			for _, piece := range pieces {
				io.WriteString(c, piece)
			}
			if _, err := io.ReadAll(c); err != nil {
				t.Fatal(err)
			}
			fastest = min(fastest, time.Since(start))
		}
		if fastest >= delay {
			t.Errorf("%q always waits for a delayed acknowledgement", pieces)
		}
	}
}
