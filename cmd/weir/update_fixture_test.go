package main_test

import (
	"archive/zip"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// The fixtures in testdata/stores are stores that released versions of weir have filled. They never change. To add
// those of another version:
//
//	go test ./cmd/weir -run TestWriteStoreFixtures -fixture-weir /path/to/weir -fixture-name NAME
var (
	fixtureWeir = flag.String("fixture-weir", "", "write fixtures of stores with this program")
	fixtureName = flag.String("fixture-name", "", "the beginning of the names of the fixtures")
)

const (
	fixtureDir = "testdata/stores"
	// fixtureFile is the storeFixture in a fixture's archive. The other files are those of the store.
	fixtureFile = "fixture.json"
	// fixturePort is the port of the first fixture, below those of programtest.FreePort.
	fixturePort = 9410
	// fixtureAge keeps what is in the fixtures from expiring.
	fixtureAge = "438000h"
)

// storeFixture describes the content of a store.
type storeFixture struct {
	// External is true for the directory of a NATS server, and false for WEIR_DATA_DIR.
	External bool
	// Port is that of the functions and of the stored callback URLs.
	Port  int
	Calls []*storedCall
}

// storedCall is a call as it was sent, with what the released weir has said about it.
type storedCall struct {
	// Function is one of fixtureFunctions. Receiver is the first part of the callback's path, if there is one.
	Function, Receiver string
	Method, Path       string
	Header             http.Header
	Body               []byte

	ID, CallID         string
	Status, DeadLetter json.RawMessage `json:",omitempty"`
}

func (c *storedCall) callbackPath() string { return "/" + c.Receiver + c.Path }

// fixtureFunctions are named after what happens to their calls before the update.
var fixtureFunctions = map[string]string{
	"queued":    `weir/concurrency: "1"`,
	"retrying":  `weir/retry-min-wait: 10s, weir/retry-max-wait: 10s, weir/retry-jitter: none`,
	"dead":      `weir/retry-attempts: "1"`,
	"succeeded": ``,
}

// fixtureServer is the handler of all functions and the receiver of callbacks. It returns the body in reverse.
type fixtureServer struct {
	// updated is true if all requests succeed. Otherwise the first part of the path decides.
	updated  bool
	mu       sync.Mutex
	received map[string]receivedRequest // by path and query
}

type receivedRequest struct {
	*http.Request
	body []byte
}

func startFixtureServer(t *testing.T, port int, updated bool) *fixtureServer {
	t.Helper()
	var l net.Listener
	programtest.Eventually(t, fmt.Sprintf("port %d is free", port), func() bool {
		l, _ = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		return l != nil
	})
	s := &fixtureServer{updated: updated, received: map[string]receivedRequest{}}
	server := &http.Server{Handler: s}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	return s
}

func (s *fixtureServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil || strings.HasPrefix(r.URL.Path, "/_/") {
		http.NotFound(w, r)
		return
	}
	s.mu.Lock()
	s.received[r.RequestURI] = receivedRequest{r, body}
	s.mu.Unlock()
	w.Header().Set("Content-Type", "application/x-reversed")
	w.Header()["X-Result"] = []string{"one", "two"}
	switch kind := strings.Split(r.URL.Path, "/")[1]; {
	case s.updated:
	case kind == "queued":
		<-r.Context().Done()
	case kind == "retrying" || kind == "dead" || kind == "busy":
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_, _ = w.Write(reversed(body))
}

func (s *fixtureServer) request(uri string) (r receivedRequest, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok = s.received[uri]
	return r, ok
}

func reversed(data []byte) []byte {
	data = slices.Clone(data)
	slices.Reverse(data)
	return data
}

// newFixtureWeir returns weir with the store in dir; it is not started yet. nats is nil for WEIR_DATA_DIR.
func newFixtureWeir(t *testing.T, f *storeFixture, dir string) (p *program, nats *natsServer) {
	t.Helper()
	stack := "functions:\n"
	for name, annotations := range fixtureFunctions {
		stack += fmt.Sprintf("  %s:\n    url: http://127.0.0.1:%d\n    annotations: {%s}\n", name, f.Port, annotations)
	}
	store := "WEIR_DATA_DIR=" + dir
	if f.External {
		nats = newNatsIn(t, dir, "single", "")
		store = "WEIR_NATS_URL=" + nats.URL
	}
	return newLocal(t, stack, store, "WEIR_CALLBACK_ALLOW=127.0.0.1", "WEIR_SHUTDOWN_TIMEOUT=1s",
		"WEIR_ASYNC_MAX_AGE="+fixtureAge, "WEIR_ASYNC_RESULT_TIME="+fixtureAge, "WEIR_ASYNC_WINDOW="+fixtureAge), nats
}

// send submits the call, and returns the ID and the X-Call-Id of the 202.
func (c *storedCall) send(p *program, port int) (id, callID string) {
	p.t.Helper()
	r, err := http.NewRequest(c.Method, p.URL+"/async-function/"+c.Function+c.Path, strings.NewReader(string(c.Body)))
	if err != nil {
		p.t.Fatal(err)
	}
	if r.Header = c.Header.Clone(); c.Receiver != "" {
		r.Header.Set("X-Callback-Url", fmt.Sprintf("http://127.0.0.1:%d%s", port, c.callbackPath()))
	}
	response, err := client.Do(r)
	if err != nil || response.StatusCode != http.StatusAccepted {
		p.t.Fatalf("%s: %v, %v", c.Path, response, err)
	}
	_ = response.Body.Close()
	return strings.TrimPrefix(response.Header.Get("Location"), "/async-call/"), response.Header.Get("X-Call-Id")
}

// fixtureCalls returns calls for all functions, with all methods, binary bodies, repeated headers, and with and
// without X-Call-Id, Idempotency-Key and callback.
func fixtureCalls() (calls []*storedCall) {
	binary := make([]byte, 256)
	for i := range binary {
		binary[i] = byte(i)
	}
	for _, function := range []string{"succeeded", "dead", "retrying", "queued"} {
		for n, method := range []string{http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete} {
			c := &storedCall{
				Function: function, Method: method, Path: fmt.Sprintf("/%s/%d/a%%2Fb%%20c?token=t%d&empty=", function, n, n),
				Header: http.Header{"X-Twice": {"one", "two, three"}, "Weir-Function": {"of the client"}},
				Body:   [][]byte{binary, []byte("\x00\r\n\r\nContent-Length: 1\r\n\r\n\xff"), nil, slices.Repeat(binary, 3)}[n],
				// A busy receiver leaves its callback in the queue.
				Receiver: []string{"receiver", "busy", "busy", ""}[n],
			}
			if n%2 == 0 {
				c.Header.Set("X-Call-Id", fmt.Sprintf("%s-%d", function, n))
			}
			if n >= 2 {
				c.Header.Set("Idempotency-Key", fmt.Sprint("key-", n))
			}
			calls = append(calls, c)
		}
	}
	return calls
}

func TestWriteStoreFixtures(t *testing.T) {
	if *fixtureWeir == "" || *fixtureName == "" {
		t.Skip("needs -fixture-weir and -fixture-name")
	}
	for _, kind := range []string{"directory-stopped", "directory-killed", "nats-killed"} {
		t.Run(kind, func(t *testing.T) {
			existing, _ := filepath.Glob(filepath.Join(fixtureDir, "*.zip"))
			f := &storeFixture{External: strings.HasPrefix(kind, "nats"), Port: fixturePort + len(existing), Calls: fixtureCalls()}
			dir := t.TempDir()
			startFixtureServer(t, f.Port, false)
			p, nats := newFixtureWeir(t, f, dir)
			p.Binary = *fixtureWeir
			p.Launch().Ready()
			p.waitStore()
			for _, c := range f.Calls {
				c.store(p, f.Port)
			}
			if strings.HasSuffix(kind, "killed") {
				p.Kill()
				_ = os.RemoveAll(filepath.Join(p.Dir, "tmp")) // only the next start would clean it
			} else {
				p.Signal(syscall.SIGTERM)
				p.Wait()
			}
			if nats != nil {
				nats.Signal(syscall.SIGTERM)
				nats.Wait()
			}
			if err := f.write(dir, filepath.Join(fixtureDir, *fixtureName+"-"+kind+".zip")); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// store sends the call, and waits until it has the state after which its function is named.
func (c *storedCall) store(p *program, port int) {
	c.ID, c.CallID = c.send(p, port)
	if c.Function == "queued" {
		return
	}
	p.waitCall(c.ID, "is "+c.Function, func(call storage.Call) bool {
		return string(call.State) == c.Function && (!call.State.Ended() || c.Receiver == "" || call.Callback.Attempts > 0)
	})
	c.Status = json.RawMessage(p.get("/async-call/" + c.ID).text)
	if c.Function == "dead" {
		c.DeadLetter = json.RawMessage(p.get("/system/dead-letters/" + c.ID).text)
	}
}

func (f *storeFixture) write(dir, path string) error {
	text, err := json.MarshalIndent(f, "", " ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, fixtureFile), text, 0o600); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	archive := zip.NewWriter(file)
	if err := archive.AddFS(os.DirFS(dir)); err != nil {
		return err
	}
	return archive.Close()
}

// unpackFixture returns a fixture, and a new directory with its store.
func unpackFixture(t *testing.T, path string) (f *storeFixture, dir string) {
	t.Helper()
	archive, err := zip.OpenReader(path)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	dir = t.TempDir()
	if err := os.CopyFS(dir, archive); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(dir, fixtureFile))
	if err == nil {
		err = json.Unmarshal(text, &f)
	}
	if err != nil {
		t.Fatal(err)
	}
	return f, dir
}
