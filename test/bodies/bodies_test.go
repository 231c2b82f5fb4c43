// Package bodies_test sends bodies to real servers, directly and on each route through the built programs.
package bodies_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// upload is one request. The client sends the second half of a late body only after the response has begun.
type upload struct {
	order                 string
	size                  int
	chunked, expect, late bool
}

func (u upload) String() string {
	return fmt.Sprintf("%s,%d,chunked=%t,expect=%t,late=%t", u.order, u.size, u.chunked, u.expect, u.late)
}

func uploads(orders string) (all []upload) {
	for order := range strings.FieldsSeq(orders) {
		for _, size := range []int{1000, 64 << 10, 200_000, 2 << 20} {
			for i := range 8 {
				u := upload{order, size, i&1 > 0, i&2 > 0, i&4 > 0}
				// A short body of known length is read before the handler is called.
				if !u.late || order != "read-first" && order != "status-first" && (u.chunked || size > 64<<10) {
					all = append(all, u)
				}
			}
		}
	}
	return all
}

var content = func() []byte {
	b := make([]byte, 2<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return b
}()

// send returns the status and the body of the response. It closes the connection as soon as it has them
// and has written the request.
func (u upload) send(addr, path string) (int, []byte, error) {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return 0, nil, err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	head, w := fmt.Sprintf("Content-Length: %d\r\n", u.size), io.Writer(c)
	if u.chunked {
		head, w = "Transfer-Encoding: chunked\r\n", httputil.NewChunkedWriter(c)
	}
	if u.expect {
		head += "Expect: 100-continue\r\n"
	}
	fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: %s\r\n%s\r\n", path, addr, head)
	asked, begun, written := make(chan struct{}, 2), make(chan struct{}), make(chan error, 1)
	go func() {
		if u.expect {
			select {
			case <-asked:
			case <-time.After(100 * time.Millisecond): // as clients do, since a server need not ask
			}
		}
		_, err := w.Write(content[:u.size/2])
		if u.late {
			<-begun
		}
		if err == nil {
			_, err = w.Write(content[u.size/2 : u.size])
		}
		if err == nil && u.chunked {
			_, err = io.WriteString(c, "0\r\n\r\n")
		}
		written <- err
	}()
	in := bufio.NewReader(c)
	response, err := http.ReadResponse(in, nil)
	if err == nil && response.StatusCode == http.StatusContinue {
		asked <- struct{}{}
		response, err = http.ReadResponse(in, nil)
	}
	var body []byte
	if err == nil && u.order == "response-first" {
		body, err = io.ReadAll(response.Body)
	}
	asked <- struct{}{}
	close(begun)
	if err == nil && u.order != "response-first" {
		body, err = io.ReadAll(response.Body)
	}
	if err != nil {
		return 0, nil, err
	}
	return response.StatusCode, body, <-written
}

// route is a way to the handler.
type route struct{ name, addr, prefix string }

func (u upload) check(t *testing.T, r route, dir string) {
	name := fmt.Sprintf("%s,%s", r.name, u)
	status, response, err := u.send(r.addr, r.prefix+"/"+u.order+"/"+name)
	wantStatus, want := http.StatusOK, []byte("done")
	if async := strings.HasPrefix(r.prefix, "/async"); async || u.order == "response-first" {
		wantStatus, want, response = http.StatusAccepted, nil, nil
	} else if u.order == "echo" {
		want = append(bytes.Clone(content[:u.size]), want...)
	}
	if err != nil || status != wantStatus || !bytes.Equal(response, want) {
		t.Fatalf("%s: status %d with %d bytes, want %d with %d: %v", name, status, len(response), wantStatus, len(want), err)
	}
	programtest.Eventually(t, name+" has reached the handler", func() bool {
		got, _ := os.ReadFile(filepath.Join(dir, name))
		return bytes.Equal(got, content[:u.size])
	})
	_ = os.Remove(filepath.Join(dir, name))
}

//test:slow
func TestEveryBodyArrives(t *testing.T) {
	const all = "read-first status-first head-first response-first echo"
	data := programtest.File("test/bodies/testdata")
	for name, h := range map[string]struct{ needs, mode, command, orders string }{
		"Go":              {"true", "http", programtest.Build(t, "test/bodies/testdata/server"), all},
		"Node":            {"command -v node", "http", "node " + data + "/server.js", all},
		"Node with HTTP2": {"command -v node", "http", "env MODULE=node:http2 node " + data + "/server.js", "head-first response-first"},
		// It drops the rest of a body when the response is complete.
		"uvicorn":   {"/usr/bin/python3 -c 'import uvicorn'", "http", "/usr/bin/python3 -B -m uvicorn --no-access-log --lifespan off --app-dir " + data + " asgi:app", "read-first head-first echo"},
		"streaming": {"true", "streaming", "sh " + data + "/filter.sh", "read-first head-first"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if exec.Command("sh", "-c", h.needs).Run() != nil {
				t.Skip(strings.ToLower(strings.Fields(name)[0]), "is not installed")
			}
			dir, port := t.TempDir(), strconv.Itoa(programtest.FreePort(t))
			direct := "127.0.0.1:" + port
			fwatchdog := programtest.StartWatchdog(t, "mode="+h.mode, "fprocess="+h.command, "BODIES="+dir,
				"upstream_url=http://"+direct, "PORT="+port, "UVICORN_PORT="+port).Ready()
			stack := "functions:\n  pod: {url: '" + fwatchdog.URL + "'}\n  plain: {url: 'http://" + direct + "'}\n"
			weir := programtest.NewLocalWeir(t, stack, "WEIR_DATA_DIR=data", "WEIR_ASYNC_MAX_BODY=4Mi").Launch().Ready()
			routes := []route{{"fwatchdog", fwatchdog.Addr, ""}, {"gateway", weir.Addr, "/function/pod"}, {"queue", weir.Addr, "/async-function/pod"}}
			if strings.HasSuffix(name, "HTTP2") { // fwatchdog learns the protocol from a request without a long body
				upload{order: "head-first", size: 10}.check(t, routes[0], dir)
			} else if h.mode == "http" {
				routes = append(routes, route{"direct", direct, ""},
					route{"gateway-alone", weir.Addr, "/function/plain"}, route{"queue-alone", weir.Addr, "/async-function/plain"})
			}
			for _, r := range routes {
				t.Run(r.name, func(t *testing.T) {
					t.Parallel()
					for _, u := range uploads(h.orders) {
						if name == "Go" && u.expect && u.order != "read-first" {
							continue // the server itself drops such a body
						}
						if !strings.HasPrefix(r.name, "queue") || !u.late && !u.expect {
							u.check(t, r, dir)
						}
					}
				})
			}
		})
	}
}
