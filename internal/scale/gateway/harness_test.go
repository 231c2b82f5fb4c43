package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/httpserver/httpservertest"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

// The test binary runs as another program if its first argument is one of these.
const (
	asHandler = "as-handler" // functionHandler, on the port of the second argument
	asClients = "as-clients" // runClients
)

func TestMain(m *testing.M) {
	if len(os.Args) > 2 {
		switch os.Args[1] {
		case asHandler:
			fmt.Fprintln(os.Stderr, http.ListenAndServe("127.0.0.1:"+os.Args[2], functionHandler()))
			os.Exit(1)
		case asClients:
			os.Exit(runClients(os.Args[2:]))
		}
	}
	os.Exit(m.Run())
}

// newGateway returns a gateway whose fleet is synced and does not probe pods:
// tests set their status.
func newGateway(t testing.TB, change func(*Config)) (*Gateway, *fleet.Fleet, *fleettest.Provider) {
	t.Helper()
	p := &fleettest.Provider{}
	log := slog.New(slog.DiscardHandler)
	cfg := Config{Config: dispatch.Config{Fleet: fleet.New(fleet.Config{Log: log}), Provider: p, Log: log}}
	if change != nil {
		change(&cfg)
	}
	g, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	cfg.Fleet.MarkSynced()
	t.Cleanup(func() { g.Close() })
	return g, cfg.Fleet, p
}

// functionHandler is the function behind the pods of a serverFixture.
func functionHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/request", func(w http.ResponseWriter, r *http.Request) {
		n, err := io.Copy(io.Discard, r.Body)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		_ = json.NewEncoder(w).Encode(receivedRequest{r.Method, r.RequestURI, r.Host, r.Header, int(n)})
	})
	mux.HandleFunc("/echo", func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).EnableFullDuplex()
		_, _ = io.Copy(w, r.Body)
	})
	mux.HandleFunc("/sleep", func(w http.ResponseWriter, r *http.Request) {
		if text := r.URL.Query().Get("log"); text != "" {
			fmt.Fprintln(os.Stderr, text)
		}
		d, _ := time.ParseDuration(r.URL.Query().Get("for"))
		_, _ = io.Copy(io.Discard, r.Body)
		select {
		case <-time.After(d):
		case <-r.Context().Done():
		}
		fmt.Fprint(w, "slept")
	})
	// /block-first responds, but the first request that creates the file waits until the
	// process is killed.
	mux.HandleFunc("/block-first", func(w http.ResponseWriter, r *http.Request) {
		file, err := os.OpenFile(r.URL.Query().Get("file"), os.O_CREATE|os.O_EXCL, 0o600)
		if err == nil {
			file.Close()
			select {}
		}
		fmt.Fprint(w, "not first")
	})
	mux.HandleFunc("/status", func(w http.ResponseWriter, r *http.Request) {
		code, _ := strconv.Atoi(r.URL.Query().Get("code"))
		w.Header().Set("X-Watchdog-Reject", "inflight")
		w.WriteHeader(code)
		fmt.Fprint(w, "from the handler")
	})
	mux.HandleFunc("/events", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		for i := range 2 {
			fmt.Fprintf(w, "data: %d\n\n", i)
			_ = http.NewResponseController(w).Flush()
		}
		<-r.Context().Done() // the client has received both events
	})
	mux.HandleFunc("/upgrade", func(w http.ResponseWriter, r *http.Request) {
		conn, buf, err := http.NewResponseController(w).Hijack()
		if err != nil {
			panic(err)
		}
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+r.Header.Get("Upgrade")+"\r\n\r\n")
		_, _ = io.Copy(conn, buf)
	})
	return mux
}

// receivedRequest is the response of functionHandler's /request.
type receivedRequest struct {
	Method, URI, Host string
	Header            http.Header
	Body              int
}

// serverFixture is a gateway behind an HTTP server, with a fleet that probes the
// pods. Its functions are in the namespace ns.
type serverFixture struct {
	*fleettest.Provider
	t     testing.TB
	g     *Gateway
	fleet *fleet.Fleet
	log   programtest.Log

	addr   string
	client *http.Client
}

func newServerFixture(t testing.TB, change func(*Config)) *serverFixture {
	t.Helper()
	s := &serverFixture{t: t, Provider: &fleettest.Provider{}}
	log := slog.New(slog.NewTextHandler(&s.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	probing := fleet.New(fleet.Config{Log: log, Probe: &fleet.Prober{Log: log}})
	cfg := Config{Config: dispatch.Config{Fleet: probing, Provider: s.Provider, Log: log, HoldTime: programtest.WaitTimeout}}
	if change != nil {
		change(&cfg)
	}
	s.fleet = cfg.Fleet
	var err error
	if s.g, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	s.fleet.MarkSynced()
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = s.fleet.Run(ctx) })
	running.Go(func() { _ = s.g.Run(ctx) })

	server := httpservertest.Start(functionRoute(s.g), func(server *httpserver.Server) {
		server.Logf = func(format string, args ...any) { log.Error(fmt.Sprintf(format, args...)) }
	})
	s.addr = server.Listener.Addr().String()
	s.client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1000, DisableCompression: true}}
	t.Cleanup(func() {
		s.client.CloseIdleConnections()
		server.Close()
		s.g.Close()
		stop()
		running.Wait()
		if t.Failed() {
			text := s.log.String()
			t.Logf("log of the gateway:\n…%s", text[max(0, len(text)-8<<10):])
		}
	})
	return s
}

// put adds a function with the given pods.
func (s *serverFixture) put(name string, replicas int, pods ...function.Pod) *fleet.Entry {
	fn := fleettest.NewFunction(name, replicas, 0)
	fn.Pods = pods
	s.fleet.Put(fn)
	return s.fleet.Get(fn.Ref)
}

// start adds a function with the given pods, and waits until all have started.
func (s *serverFixture) start(name string, pods ...function.Pod) *fleet.Entry {
	s.t.Helper()
	e := s.put(name, len(pods), pods...)
	s.awaitStarted(e)
	return e
}

func (s *serverFixture) awaitStarted(e *fleet.Entry) {
	s.t.Helper()
	programtest.Eventually(s.t, "all pods have started", func() bool { return e.StartedPodCount() == len(e.Pods()) })
}

func (s *serverFixture) dispatcher(name string) *dispatch.Dispatcher {
	return s.g.dispatch.DispatcherFor(s.fleet.Get(fleettest.RefOf(name)))
}

// functionRoute serves /function/NAME/…, as package api does.
func functionRoute(g *Gateway) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, path, _ := strings.Cut(strings.TrimPrefix(r.RequestURI, "/function/"), "/")
		g.Serve(w, r, g.cfg.Fleet.Get(fleettest.RefOf(name)), PathPrefix{}, "/"+path)
	})
}

// demand returns what the gateway reports about a function.
func (s *serverFixture) demand(name string) fleet.Demand {
	for _, d := range s.g.dispatch.Report().Functions {
		if d.Function == fleettest.RefOf(name).String() {
			return d
		}
	}
	return fleet.Demand{}
}

// awaitQueued waits until n requests are queued.
func (s *serverFixture) awaitQueued(name string, n int) {
	s.t.Helper()
	programtest.Eventually(s.t, fmt.Sprintf("%d requests are queued", n), func() bool { return s.dispatcher(name).Load().Queued == n })
}

// awaitIdle waits until a function has no requests or buffers, and checks that its pods have none either.
func (s *serverFixture) awaitIdle(name string) {
	s.t.Helper()
	programtest.Eventually(s.t, name+" has no requests", func() bool {
		load := s.dispatcher(name).Load()
		return load == dispatch.FunctionLoad{Requests: load.Requests}
	})
	for pod, d := range s.demand(name).Pods {
		if d.Running != 0 {
			s.t.Errorf("pod %s still has %d requests", pod, d.Running)
		}
	}
}

// response is a complete response.
type response struct {
	code   int
	header http.Header
	body   string
}

// send sends a request to a function; path is /NAME/…. header is a list of names
// and values.
func (s *serverFixture) send(method, path string, body io.Reader, header ...string) (response, error) {
	r, err := http.NewRequest(method, "http://"+s.addr+"/function"+path, body)
	if err != nil {
		return response{}, err
	}
	for i := 0; i < len(header); i += 2 {
		if header[i] == "Host" {
			r.Host = header[i+1]
		}
		r.Header.Add(header[i], header[i+1])
	}
	res, err := s.client.Do(r)
	if err != nil {
		return response{}, err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	return response{res.StatusCode, res.Header, string(text)}, err
}

// mustSend is send for a request that must get a complete response.
func (s *serverFixture) mustSend(method, path string, body io.Reader, header ...string) response {
	s.t.Helper()
	r, err := s.send(method, path, body, header...)
	if err != nil {
		s.t.Fatal(err)
	}
	return r
}

// dial opens a connection and sends text.
func (s *serverFixture) dial(text string) net.Conn {
	s.t.Helper()
	conn, err := net.Dial("tcp", s.addr)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	if _, err := io.WriteString(conn, text); err != nil {
		s.t.Fatal(err)
	}
	return conn
}

// noWatchdogPod starts a pod without fwatchdog, in this process.
func noWatchdogPod(t testing.TB, name string, h http.Handler) function.Pod {
	t.Helper()
	server := httptest.NewUnstartedServer(h)
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, 0)
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		_ = server.Config.Close()
	})
	return function.Pod{Name: name, UID: name, Addr: server.Listener.Addr().String(), Ready: true, Created: time.Now()}
}

// watchdogPod is a fwatchdog in front of functionHandler.
type watchdogPod struct {
	*programtest.Watchdog
	pod function.Pod
}

// startWatchdog starts a watchdogPod with additional settings NAME=value.
func startWatchdog(t testing.TB, name string, settings ...string) *watchdogPod {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	port := strconv.Itoa(programtest.FreePort(t))
	w := programtest.StartWatchdog(t, append([]string{"max_memory=off",
		"mode=http", "fprocess=" + self + " " + asHandler + " " + port, "upstream_url=http://127.0.0.1:" + port,
		"exec_timeout=120s", "write_timeout=120s", "read_timeout=120s"}, settings...)...)
	return &watchdogPod{w, function.Pod{Name: name, UID: name, Addr: w.Addr, Created: time.Now()}}
}
