package gateway

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/httpserver/httpservertest"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

func unencryptedHTTP2() *http.Protocols {
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true)
	return p
}

// TestHTTP2: requests with HTTP/2 reach pods that support only HTTP/2, as bidirectional streams
// with trailers, and pods that support only HTTP/1.1.
func TestHTTP2(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	upper := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Trailer", "Grpc-Status")
		w.Header().Set("X-Proto", r.Proto)
		for in := bufio.NewReader(r.Body); ; {
			line, err := in.ReadString('\n')
			if err != nil {
				break
			}
			_, _ = io.WriteString(w, strings.ToUpper(line))
			_ = http.NewResponseController(w).Flush()
		}
		w.Header().Set("Grpc-Status", "0")
	})
	h2 := httptest.NewUnstartedServer(upper)
	h2.Config.Protocols = unencryptedHTTP2()
	h2.Start()
	t.Cleanup(h2.Close)
	pod := function.Pod{Name: "h2", UID: "h2", Addr: h2.Listener.Addr().String(), Ready: true, Created: time.Now()}
	s.start("grpc", pod)
	s.start("plain", noWatchdogPod(t, "h1", upper))

	front := &http.Server{Handler: functionRoute(s.g), Protocols: unencryptedHTTP2()}
	server := httpservertest.Start(functionRoute(s.g), func(c *httpserver.Server) { c.HTTP2 = front })
	t.Cleanup(server.Close)
	transport := &http.Transport{Protocols: unencryptedHTTP2()}
	t.Cleanup(transport.CloseIdleConnections)
	client := &http.Client{Transport: transport}

	body, sender := io.Pipe()
	go fmt.Fprintln(sender, "one")
	response, err := client.Post(server.URL+"/function/grpc/Service/Method?a=%2F", "application/grpc", body)
	if err != nil {
		t.Fatal(err)
	}
	in := bufio.NewReader(response.Body)
	for i, want := range []string{"ONE\n", "TWO\n"} {
		if i > 0 {
			fmt.Fprintln(sender, "two")
		}
		if line, err := in.ReadString('\n'); line != want {
			t.Fatalf("%q %v, want %q", line, err, want)
		}
	}
	sender.Close()
	if rest, err := io.ReadAll(in); len(rest) > 0 || err != nil || response.Trailer.Get("Grpc-Status") != "0" || response.Header.Get("X-Proto") != "HTTP/2.0" {
		t.Errorf("%q %v, header %v, trailer %v", rest, err, response.Header, response.Trailer)
	}

	response, err = client.Post(server.URL+"/function/plain", "text/plain", strings.NewReader("three\n"))
	if err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(response.Body); string(text) != "THREE\n" || err != nil || response.Header.Get("X-Proto") != "HTTP/1.1" {
		t.Errorf("%q %v %v", text, err, response.Header)
	}
	s.awaitIdle("grpc")
	s.awaitIdle("plain")
}

// TestRejectedHTTP2RequestIsSentAgain: the first pod rejects a request whose body is long, and not
// complete before the response has begun. Pods with an older fwatchdog speak only HTTP/1.1.
func TestRejectedHTTP2RequestIsSentAgain(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		contentType, proto string
		http2              [2]bool
	}{
		"gRPC":       {"application/grpc", "HTTP/2.0", [2]bool{true, true}},
		"older pods": {"application/grpc", "HTTP/1.1", [2]bool{false, false}},
		"mixed pods": {"application/grpc", "", [2]bool{true, false}},
		"not gRPC":   {"text/plain", "HTTP/1.1", [2]bool{true, true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var attempts atomic.Int32
			pod := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if attempts.Add(1) > 1 {
					w.Header().Set("X-Proto", r.Proto)
					for in := bufio.NewScanner(r.Body); in.Scan(); {
						fmt.Fprintln(w, in.Text())
						_ = http.NewResponseController(w).Flush()
					}
					return
				}
				w.Header().Set(contract.HeaderReject, contract.RejectInflight)
				if grpccall.IsGRPC(r) {
					time.Sleep(20 * time.Millisecond) // as in a queue: weir sends as much as it may
					grpccall.WriteTrailersOnly(w, r, http.StatusTooManyRequests, "full")
				} else {
					w.WriteHeader(http.StatusTooManyRequests)
				}
			})
			g, functions, _ := newGateway(t, func(c *Config) { c.HoldTime = programtest.WaitTimeout })
			fn := fleettest.NewFunction("f", 2, 2)
			for i, http2 := range c.http2 {
				server := httpservertest.Start(pod, func(s *httpserver.Server) {
					if http2 {
						s.EnableHTTP2(pod, 10, contract.StreamWindowSize, nil)
					}
				})
				t.Cleanup(server.Close)
				fn.Pods[i].Addr = server.Listener.Addr().String()
			}
			e := fleettest.Put(functions, fn, fleettest.WatchdogStatus(10, 0))
			front := httpservertest.Start(functionRoute(g), func(s *httpserver.Server) { s.EnableHTTP2(s.Handler, 10, 1<<20, nil) })
			t.Cleanup(front.Close)
			transport := &http.Transport{Protocols: unencryptedHTTP2()}
			t.Cleanup(transport.CloseIdleConnections)
			client := &http.Client{Transport: transport, Timeout: programtest.WaitTimeout}

			for _, lines := range []int{1, 200} {
				attempts.Store(0)
				var first strings.Builder
				for i := range lines {
					fmt.Fprintf(&first, "%01000d\n", i)
				}
				body, sender := io.Pipe()
				go io.WriteString(sender, first.String())
				response, err := client.Post(front.URL+"/function/f", c.contentType, body)
				if err != nil {
					t.Fatal(err)
				}
				got := make([]byte, first.Len())
				if _, err := io.ReadFull(response.Body, got); err != nil || string(got) != first.String() {
					t.Fatalf("%v, header %v", err, response.Header)
				}
				fmt.Fprintln(sender, "last")
				sender.Close()
				rest, err := io.ReadAll(response.Body)
				if string(rest) != "last\n" || err != nil || !strings.HasPrefix(response.Header.Get("X-Proto"), c.proto) {
					t.Errorf("%q, %v, header %v", rest, err, response.Header)
				}
				for _, p := range e.Pods() { // in place of probes
					p.SetStatus(fleettest.WatchdogStatus(10, 0))
				}
			}
			programtest.Eventually(t, "the buffers are released", func() bool { return g.dispatch.DispatcherFor(e).Load().Buffered == 0 })
		})
	}
}
