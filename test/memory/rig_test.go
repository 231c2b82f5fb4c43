// Package memory_test gives the built weir far more work than fits into its cgroup. It needs root.
package memory_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/test/support/natstest"
	"github.com/weir-run/weir/test/support/programtest"
)

// patience limits each wait. The loads move several GiB.
const patience = 5 * time.Minute

var zeros = make([]byte, 2<<20)

// rig is weir alone in a cgroup, as in a pod. Its functions are real fwatchdogs in front of a server in this process.
type rig struct {
	*programtest.Weir
	t       *testing.T
	limit   int
	group   *cgroup.Group
	backend string
	client  *http.Client
	// natsAddress is that of the embedded store, for the store "listening".
	natsAddress string

	// Requests with the parameter stall, and slow clients, wait until released is closed.
	released chan struct{}
	release  func()
	clients  sync.WaitGroup
	lastID   atomic.Int64
	running  atomic.Int64 // requests in the handler

	mu sync.Mutex
	// The ledger, by the parameter id: accepted has the size of the expected callback, or -1, and callbacks that of the received one.
	accepted, starts, callbacks map[string]int
	// paths has the Location of each accepted call, by its function.
	paths map[string][]string
	// counts has the outcomes of each load.
	counts map[string]int
}

func newGroup(t *testing.T, bytes int) *cgroup.Group {
	group, err := cgroup.New(cgroup.Limits{Memory: int64(bytes)})
	if errors.Is(err, cgroup.ErrUnavailable) {
		t.Skip("needs root and the memory cgroup")
	} else if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { group.Close() })
	return group
}

func newRig(t *testing.T, mib int, store string, functions ...string) *rig {
	r := &rig{
		t: t, limit: mib << 20, group: newGroup(t, mib<<20), released: make(chan struct{}),
		client:   &http.Client{Timeout: patience, Transport: &http.Transport{MaxIdleConnsPerHost: 64}},
		accepted: map[string]int{}, starts: map[string]int{}, callbacks: map[string]int{}, counts: map[string]int{},
		paths: map[string][]string{},
	}
	r.release = sync.OnceFunc(func() { close(r.released) })
	others, listener, server := newGroup(t, 64<<30), programtest.Listen(t), &http.Server{Handler: r, Protocols: &http.Protocols{}}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(slices.Contains(functions, "grpc"))
	go server.Serve(listener)
	r.backend = "http://" + listener.Addr().String()
	stack, addresses := "functions:\n", map[string]string{}
	for _, name := range functions {
		addresses[name] = programtest.FreeAddr(t)
		clientTimeout := "1h"
		if name == "responses" { // which must outlast it while they wait for memory
			clientTimeout = "2s"
		}
		stack += fmt.Sprintf(`  %s:
    fprocess: sh -c 'echo %[1]s has "started"; exec sleep 3600'
    environment: {mode: http, upstream_url: "http://%s", exec_timeout: 1h, read_timeout: 1h, write_timeout: 1h, client_timeout: %s}
    annotations: {weir/max: 1, weir/async-per-replica: 100000}
`, name, addresses[name], clientTimeout)
	}
	r.Weir = programtest.NewLocalWeir(t, stack, "WEIR_CALLBACK_ALLOW=127.0.0.1", "WEIR_ASYNC_MAX_STORE=16Gi", "WEIR_CLIENT_TIMEOUT=1h")
	script := "#!/bin/sh\nexec '" + strings.Join(others.Argv(programtest.BuildFwatchdog(t)), "' '") + "' \"$@\"\n"
	if err := programtest.WriteFile(filepath.Join(r.Dir, "fwatchdog"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	setting := "WEIR_DATA_DIR=data"
	if store == "nats" {
		setting = "WEIR_NATS_URL=" + natstest.New(t, natstest.Options{Config: "max_payload: 2097152"}).URL
	}
	if store == "listening" {
		r.natsAddress = programtest.FreeAddr(t)
		r.Env = append(r.Env, "WEIR_NATS_LISTEN="+r.natsAddress)
	}
	argv := r.group.Argv(programtest.BuildWeir(t))
	r.Binary, r.Args, r.Env = argv[0], argv[1:], append(r.Env, setting, "WEIR_FWATCHDOG="+filepath.Join(r.Dir, "fwatchdog"))
	t.Cleanup(func() { r.release(); server.Close(); r.clients.Wait(); r.client.CloseIdleConnections() })
	r.Launch().Ready()
	r.Until("all handlers have started", func() bool { // fwatchdog would distrust a port that is open before
		for name, address := range addresses {
			if !strings.Contains(r.Log.String(), name+" has started") {
				continue
			}
			listener, err := net.Listen("tcp", address)
			if err != nil {
				t.Fatal(err)
			}
			go server.Serve(listener)
			delete(addresses, name)
		}
		return len(addresses) == 0
	})
	for _, name := range functions {
		r.get(r.URL + "/function/" + name)
	}
	return r
}

// ServeHTTP is the handler of all functions, and the receiver of callbacks. It prints before it stalls.
func (r *rig) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	r.running.Add(1)
	defer r.running.Add(-1)
	query := request.URL.Query()
	stall := func(parameter string) {
		if query.Has(parameter) {
			<-r.released
		}
	}
	stall("stall-upload")
	received, _ := io.Copy(io.Discard, request.Body)
	size, _ := strconv.Atoi(query.Get("print"))
	r.mu.Lock()
	if id := query.Get("id"); query.Has("callback") {
		r.callbacks[id] = int(received)
	} else if id != "" {
		r.starts[id]++
	}
	r.mu.Unlock()
	if status, _ := strconv.Atoi(query.Get("status")); status > 0 {
		w.WriteHeader(status)
	}
	if request.Header.Get("Upgrade") != "" {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		conn.Write(zeros[:size])
	} else if size > 0 {
		if query.Has("events") {
			w.Header().Set("Content-Type", "text/event-stream")
		} else if query.Has("length") {
			w.Header().Set("Content-Length", strconv.Itoa(size))
		}
		w.Write(zeros[:size])
		http.NewResponseController(w).Flush()
	}
	stall("stall")
	if more, _ := strconv.Atoi(query.Get("then")); more > 0 {
		w.Write(zeros[:more])
	}
	if query.Has("stay") {
		<-request.Context().Done()
	}
}

func (r *rig) count(load, outcome string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts[load+" "+outcome]++
	if outcome != "ok" && outcome != "rejected" && r.counts[load+" "+outcome] == 1 {
		r.t.Errorf("%s: %s", load, outcome)
	}
}

func (r *rig) get(url string) string {
	r.t.Helper()
	response, err := r.client.Get(url)
	if err != nil {
		r.checkAlive()
		r.t.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		r.t.Fatalf("%s: %s: %s", url, response.Status, text)
	}
	return string(text)
}

// adminURL is weir's URL with its password.
func (r *rig) adminURL() string {
	return "http://" + url.UserPassword("admin", programtest.WeirPassword).String() + "@" + r.Addr
}

func (r *rig) status(args ...string) string {
	cmd := exec.Command(programtest.BuildWeir(r.t), append([]string{"status", "--url", r.URL}, args...)...)
	cmd.Dir, cmd.Env = r.Dir, r.Env
	text, err := cmd.CombinedOutput()
	if err != nil {
		r.t.Errorf("weir status: %v: %s", err, text)
	}
	return string(text)
}

// submit queues a call whose handler prints so many bytes. receiver is the URL for its callback, or "".
func (r *rig) submit(function, query string, body, prints int, receiver string) (id string) {
	id = strconv.FormatInt(r.lastID.Add(1), 10)
	request, _ := http.NewRequest(http.MethodPost, fmt.Sprintf("%s/async-function/%s?id=%s&print=%d&%s", r.URL, function, id, prints, query), bytes.NewReader(zeros[:body]))
	if receiver == "" {
		prints = -1
	} else {
		request.Header.Set("X-Callback-Url", receiver+"?callback&id="+id)
	}
	response, err := r.client.Do(request)
	if err != nil {
		return id // weir may close an idle connection; a call without a 202 is not promised anything
	}
	defer response.Body.Close()
	r.count(function, outcomeOf(response, 0))
	if response.StatusCode == http.StatusAccepted {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.accepted[id] = prints
		r.paths[function] = append(r.paths[function], response.Header.Get("Location"))
	}
	return id
}

func (r *rig) pathsOfCalls(function string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.paths[function])
}

// outcomeOf reads a response, which must be a rejection or have size bytes.
func outcomeOf(response *http.Response, size int) string {
	if response.StatusCode == http.StatusServiceUnavailable && response.Header.Get("Retry-After") != "" {
		return "rejected"
	}
	if response.StatusCode > http.StatusAccepted {
		return response.Status + " " + response.Header.Get("X-Weir-Error")
	}
	if n, _ := io.Copy(io.Discard, response.Body); n != int64(size) {
		return "incomplete"
	}
	return "ok"
}

func (r *rig) dial(load string) net.Conn {
	conn, err := net.DialTimeout("tcp", r.Addr, patience)
	if err != nil {
		r.count(load, err.Error())
		return nil
	}
	conn.SetDeadline(time.Now().Add(2 * patience))
	return conn
}

func (r *rig) checkAlive() {
	r.t.Helper()
	if kills, _ := r.group.OOMKills(); kills > 0 || r.Exited() {
		r.t.Fatalf("weir has ended, after %d OOM kills", kills)
	}
}

func (r *rig) await(what string, condition func() bool) {
	r.t.Helper()
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(50 * time.Millisecond) {
		if r.checkAlive(); time.Now().After(deadline) {
			r.t.Fatalf("timed out until %s\n%s", what, r.status())
		}
	}
}

func (r *rig) awaitShortage() {
	r.t.Helper()
	r.await("the log reports the shortage", func() bool { return strings.Contains(r.Log.String(), "weir's own memory is short") })
}

// awaitLedger is await for a condition that reads the ledger.
func (r *rig) awaitLedger(what string, condition func() bool) {
	r.t.Helper()
	r.await(what, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return condition()
	})
}

// finish lets all work end, and checks the ledger.
func (r *rig) finish() {
	r.t.Helper()
	r.release()
	r.clients.Wait()
	r.awaitLedger("all accepted calls have run, and their callbacks have arrived whole", func() bool {
		for id, size := range r.accepted {
			awaitsCallback := size >= 0 && r.callbacks[id] != size
			if r.starts[id] == 0 || awaitsCallback {
				return false
			}
		}
		return true
	})
	r.await("all memory is released", func() bool { return strings.Contains(r.get(r.MetricsURL), "\nweir_memory_reserved_bytes 0\n") })
	r.checkAlive()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.t.Log(r.counts)
	for id, n := range r.starts {
		if n > 1 {
			lines := regexp.MustCompile(`.*(level=WARN|id=`+id+`&).*\n`).FindAllString(r.Log.String(), 40)
			r.t.Fatalf("call %s has started %d times: %s", id, n, lines)
		}
	}
}
