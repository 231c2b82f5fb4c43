package bodies_test

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// front is fwatchdog or weir in front of a server of the test.
type front struct {
	*programtest.Program
	addr, prefix, temp string
}

var fronts = map[string]func(t testing.TB, url string) front{
	"fwatchdog": func(t testing.TB, url string) front {
		w := programtest.StartWatchdog(t, "mode=http", "fprocess=sleep 1000", "upstream_url="+url).Ready()
		return front{w.Program, w.Addr, "", w.Dir}
	},
	"weir": func(t testing.TB, url string) front {
		w := programtest.NewLocalWeir(t, "functions:\n  f: {url: '"+url+"'}\n").Launch().Ready()
		return front{w.Program, w.Addr, "/function/f", filepath.Join(w.Dir, "tmp")}
	},
}

// send writes a request for a path, up to the end of its header.
func (f front) send(t *testing.T, method, path, rest string) net.Conn {
	c, err := net.Dial("tcp", f.addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	_ = c.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	_, _ = io.WriteString(c, method+" "+f.prefix+path+" "+rest+"\r\nHost: "+f.addr+"\r\n\r\n")
	return c
}

func readResponse(t *testing.T, c net.Conn) *http.Response {
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	return response
}

// With HTTP/1.0, only a reset tells the client that a response without a length is incomplete.
//
//test:slow
func TestCutResponseDoesNotLookComplete(t *testing.T) {
	for name, start := range fronts {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			next := make(chan bool)
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/rows" {
					http.NotFound(w, r)
					return
				}
				_, _ = io.WriteString(w, "row\n")
				w.(http.Flusher).Flush()
				if complete := <-next; !complete {
					panic(http.ErrAbortHandler)
				}
			}))
			defer server.Close()
			defer close(next)
			f := start(t, server.URL)
			for _, end := range []string{"complete", "server fails", "proxy is killed"} {
				response := readResponse(t, f.send(t, "GET", "/rows", "HTTP/1.0"))
				if end == "proxy is killed" {
					_ = f.Process.Kill()
					_ = os.RemoveAll(f.temp)
				} else {
					next <- end == "complete"
				}
				if _, err := io.ReadAll(response.Body); (err == nil) != (end == "complete") {
					t.Errorf("%s: error %v", end, err)
				}
			}
		})
	}
}
