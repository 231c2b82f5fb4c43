package gateway

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// rawClient sends requests on one connection with as little overhead as possible.
type rawClient struct {
	conn    net.Conn
	r       *bufio.Reader
	request []byte
}

func newRawClient(b *testing.B, host, path string) *rawClient {
	conn, err := net.Dial("tcp", host)
	if err != nil {
		b.Fatal(err)
	}
	return &rawClient{conn, bufio.NewReader(conn), fmt.Appendf(nil, "POST %s HTTP/1.1\r\nHost: x\r\nUser-Agent: bench\r\nAccept: */*\r\nContent-Length: 5\r\n\r\nhello", path)}
}

func (c *rawClient) call(b *testing.B) {
	if _, err := c.conn.Write(c.request); err != nil {
		b.Error(err)
		return
	}
	line, err := c.r.ReadSlice('\n')
	if err != nil || !strings.Contains(string(line), " 200 ") {
		b.Errorf("%q, %v", line, err)
		return
	}
	length := 0
	for {
		line, err := c.r.ReadSlice('\n')
		if err != nil {
			b.Error(err)
			return
		}
		if len(line) <= 2 {
			break
		}
		if value, ok := bytes.CutPrefix(line, []byte("Content-Length: ")); ok {
			length = int(value[0] - '0')
		}
	}
	if _, err := c.r.Discard(length); err != nil {
		b.Error(err)
	}
}

// processorTime returns the CPU time that this process has used.
func processorTime(b *testing.B) time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkWarm sends requests to a running function: through the gateway, through
// a ReverseProxy, and through a ReverseProxy that queries its provider for each
// request, as OpenFaaS's gateway does.
func BenchmarkWarm(b *testing.B) {
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(w, r.Body)
	})
	backend := httptest.NewServer(echo)
	defer backend.Close()
	target, _ := url.Parse(backend.URL)
	bare := func() *httputil.ReverseProxy {
		return &httputil.ReverseProxy{
			Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(target); r.SetXForwarded() },
			Transport: &http.Transport{MaxIdleConnsPerHost: 1000, DisableCompression: true},
		}
	}

	f := fleet.New(fleet.Config{})
	g, err := New(Config{Config: dispatch.Config{Fleet: f, Provider: &fleettest.Provider{}, Log: slog.New(slog.DiscardHandler)}})
	if err != nil {
		b.Fatal(err)
	}
	defer g.Close()
	f.MarkSynced()
	fn := fleettest.NewFunction("f", 1, 0)
	fn.Pods = []function.Pod{{Name: "p", UID: "p", Addr: target.Host, Ready: true}}
	e := fleettest.Put(f, fn, fleettest.NoWatchdogStatus)

	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"name":"f","replicas":1,"availableReplicas":1}`)
	}))
	defer provider.Close()
	query := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1000}}
	querying := bare()

	for _, c := range []struct {
		name    string
		handler http.Handler
	}{
		{"gateway", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			g.Serve(w, r, e, PathPrefix{Path: "/function/f"}, r.RequestURI)
		})},
		{"ReverseProxy", bare()},
		{"ReverseProxy-querying", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			res, err := query.Get(provider.URL)
			if err != nil {
				b.Error(err)
				return
			}
			_, _ = io.Copy(io.Discard, res.Body)
			res.Body.Close()
			querying.ServeHTTP(w, r)
		})},
		{"function-itself", echo},
	} {
		b.Run(c.name, func(b *testing.B) {
			front := httptest.NewServer(c.handler)
			defer front.Close()
			host := strings.TrimPrefix(front.URL, "http://")
			b.ReportAllocs()
			b.SetParallelism(4)
			before := processorTime(b)
			b.RunParallel(func(pb *testing.PB) {
				client := newRawClient(b, host, "/hello")
				defer client.conn.Close()
				for pb.Next() {
					client.call(b)
				}
			})
			// On a busy machine, CPU time is more precise than elapsed time. It
			// includes the client and the function.
			b.ReportMetric(float64(processorTime(b)-before)/float64(b.N), "cpu-ns/op")
		})
	}
}
