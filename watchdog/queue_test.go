package watchdog

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/call"
	"github.com/weir-run/weir/internal/http/socket"
	"github.com/weir-run/weir/test/support/programtest"
)

// These tests check the rules of the queue. test/fwatchdog tests the queue with the
// program and all modes.

const shortBody, maxWaitingBytes = 64 << 10, 8 << 20

// busyWatchdog is a watchdog with one slot, which is taken until release is called.
type busyWatchdog struct {
	*instance
	t       testing.TB
	release func()
	// A request to /hold sends to entered, and runs until leave is closed.
	entered, leave chan struct{}

	mu       sync.Mutex
	received []string // X-Id of the requests that the handler received
}

// startBusy serves h with max_inflight=1 and max_queue=20. A request has the slot.
func startBusy(t testing.TB, h http.HandlerFunc, env ...string) *busyWatchdog {
	t.Helper()
	b := startWithOneSlot(t, h, env...)
	conn := b.dial(t)
	fmt.Fprintf(conn, "GET /hold HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
	<-b.entered
	b.release = sync.OnceFunc(func() {
		close(b.leave)
		conn.Close()
	})
	t.Cleanup(b.release)
	return b
}

// startReserved is startBusy for tests with short timeouts. It takes the slot without a request,
// which would be subject to them.
func startReserved(t testing.TB, h http.HandlerFunc, env ...string) *busyWatchdog {
	t.Helper()
	b := startWithOneSlot(t, h, env...)
	b.release = sync.OnceFunc(reserve(t, b.Watchdog, admission.ClassRegular))
	t.Cleanup(b.release)
	return b
}

// reserve takes a slot.
func reserve(t testing.TB, w *Watchdog, class admission.RequestClass) (release func()) {
	t.Helper()
	ticket := &admission.Ticket{Class: class, Arrival: time.Now()}
	if err := w.admission.Admit(ticket, httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil)); err != nil {
		t.Fatal(err)
	}
	return func() { w.admission.Release(ticket) }
}

func startWithOneSlot(t testing.TB, h http.HandlerFunc, env ...string) *busyWatchdog {
	t.Helper()
	b := &busyWatchdog{t: t, entered: make(chan struct{}), leave: make(chan struct{})}
	b.instance = startInproc(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hold" {
			b.entered <- struct{}{}
			select {
			case <-b.leave:
			case <-r.Context().Done():
			}
			return
		}
		b.mu.Lock()
		b.received = append(b.received, r.Header.Get("X-Id"))
		b.mu.Unlock()
		h(w, r)
	}, append([]string{"max_inflight=1", "max_queue=20", "read_timeout=1h", "write_timeout=1h", "exec_timeout=1h"}, env...)...)
	return b
}

// client is a connection on which a request was sent.
type client struct {
	t    testing.TB
	conn *net.TCPConn
	in   *bufio.Reader
}

// send sends a request on a new connection. It does not wait until the watchdog has read
// all of it.
func (b *busyWatchdog) send(raw string) *client {
	b.t.Helper()
	conn := b.dial(b.t)
	if len(raw) <= 16<<10 { // fits into the kernel's buffer
		io.WriteString(conn, raw)
	} else {
		go io.WriteString(conn, raw)
	}
	return &client{b.t, conn, bufio.NewReader(conn)}
}

// enqueue sends a request and waits until n requests are in the queue.
func (b *busyWatchdog) enqueue(n int, raw string) *client {
	b.t.Helper()
	c := b.send(raw)
	b.awaitWaiting(n)
	return c
}

// tryEnqueue sends a request and waits until it is the only one in the queue. ok is false if
// read_timeout has expired before.
func (b *busyWatchdog) tryEnqueue(raw string) (c *client, ok bool) {
	b.t.Helper()
	c = b.send(raw)
	peer, err := socket.New(c.conn)
	if err != nil {
		b.t.Fatal(err)
	}
	programtest.Eventually(b.t, "the request waits or has ended", func() bool {
		ok = b.admission.Stats().Waiting[admission.CauseSlot] == 1
		return ok || peer.Readable()
	})
	return c, ok
}

func (b *busyWatchdog) awaitWaiting(n int) {
	b.t.Helper()
	programtest.WaitFor(b.t, "the queue has its length", func() error {
		if got := b.admission.Stats().Waiting[admission.CauseSlot]; got != n {
			return fmt.Errorf("%d requests wait, want %d", got, n)
		}
		return nil
	})
}

func (b *busyWatchdog) handlerReceived() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return append([]string(nil), b.received...)
}

func (b *busyWatchdog) wantNothingReceived() {
	b.t.Helper()
	if got := b.handlerReceived(); len(got) != 0 {
		b.t.Errorf("the handler received %q", got)
	}
}

func (b *busyWatchdog) wantSharedSpaceFree() {
	b.t.Helper()
	programtest.Eventually(b.t, "the space for waiting bodies is free", func() bool { return b.admission.Stats().WaitingBytes == 0 })
}

func (b *busyWatchdog) awaitDrain() {
	b.t.Helper()
	programtest.Eventually(b.t, "the listener is closed", func() bool { return strings.Contains(b.output.String(), "No new connections allowed") })
}

// closeAndWait closes the connection and waits until the kernel has told the watchdog's side.
func (c *client) closeAndWait() {
	c.t.Helper()
	// Connections to other servers may have the same client port.
	hexPort := func(addr net.Addr) string { return fmt.Sprintf(":%04X", addr.(*net.TCPAddr).Port) }
	clientPort, serverPort := hexPort(c.conn.LocalAddr()), hexPort(c.conn.RemoteAddr())
	const local, remote, state = 1, 2, 3 // fields of /proc/net/tcp
	c.conn.Close()
	programtest.Eventually(c.t, "the watchdog's side is closed", func() bool {
		for _, file := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
			table, _ := os.ReadFile(file)
			for line := range strings.Lines(string(table)) {
				fields := strings.Fields(line)
				if strings.HasSuffix(fields[local], serverPort) && strings.HasSuffix(fields[remote], clientPort) && fields[state] == "01" {
					return false // established
				}
			}
		}
		return true
	})
}

// getsResponse waits for the first byte of a response. There is none if read_timeout has expired
// before the first byte of the request.
func (c *client) getsResponse() bool {
	_, err := c.in.Peek(1)
	return err == nil
}

func (c *client) response() (*http.Response, string) {
	c.t.Helper()
	resp, err := http.ReadResponse(c.in, nil)
	if err != nil {
		c.t.Fatalf("no response: %v", err)
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Fatalf("partial response: %v", err)
	}
	return resp, string(body)
}

func (c *client) want(status int, body string) *http.Response {
	c.t.Helper()
	resp, got := c.response()
	if resp.StatusCode != status || body != "" && got != body {
		c.t.Fatalf("got %d, %d bytes %.60q; want %d, %d bytes", resp.StatusCode, len(got), got, status, len(body))
	}
	return resp
}

// wantNextRequestServed checks that the connection is closed after the response
// last, or that the next request on it is served correctly.
func (c *client) wantNextRequestServed(last *http.Response) {
	c.t.Helper()
	io.WriteString(c.conn, post("next", "next one"))
	if last.Close {
		if rest, _ := io.ReadAll(c.in); len(rest) > 0 {
			c.t.Errorf("after a response that closes the connection: %.100q", rest)
		}
		return
	}
	c.want(200, "next one")
}

// echo responds with the request body, and with its trailer as a header.
func echo(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	if v := r.Trailer.Get("X-Up"); v != "" {
		w.Header().Set("X-Got", v)
	}
	_, _ = w.Write(body)
}

func post(id, body string) string {
	return fmt.Sprintf("POST / HTTP/1.1\r\nHost: x\r\nX-Id: %s\r\nContent-Length: %d\r\n\r\n%s", id, len(body), body)
}

// asGateway keeps the connection open after a wait, so that the next request on it shows a misread body.
func asGateway(request string) string {
	return strings.Replace(request, "\r\n", "\r\n"+fromGateway, 1)
}

// chunked returns a request with chunks of random sizes and a trailer.
func chunked(id, body string, announce bool, rnd *rand.Rand) string {
	var b strings.Builder
	fmt.Fprintf(&b, "POST / HTTP/1.1\r\nHost: x\r\nX-Id: %s\r\nTransfer-Encoding: chunked\r\n", id)
	if announce {
		b.WriteString("Trailer: X-Up\r\n")
	}
	b.WriteString("\r\n")
	for len(body) > 0 {
		n := min(len(body), 1+rnd.IntN(40_000))
		fmt.Fprintf(&b, "%x\r\n%s\r\n", n, body[:n])
		body = body[n:]
	}
	return b.String() + "0\r\nX-Up: 42\r\n\r\n"
}

// unique returns a text of n bytes, at most 1 MiB, that does not repeat itself.
func unique(n int) string { return uniqueText()[:n] }

var uniqueText = sync.OnceValue(func() string {
	var b strings.Builder
	for i := 0; b.Len() < 1<<20; i++ {
		fmt.Fprintf(&b, "%07d\n", i)
	}
	return b.String()
})

func TestQueueIsServedInOrder(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo)
	rnd := rand.New(rand.NewPCG(1, 2))
	var clients []*client
	var bodies, order []string
	for i, size := range []int{0, 5, 4096, shortBody - 1, shortBody, shortBody + 1, 1 << 20} {
		id, body := strconv.Itoa(i), unique(size)
		for j, raw := range []string{post(id, body), chunked(id, body, true, rnd)} {
			clients = append(clients, b.enqueue(2*i+j+1, asGateway(raw)))
			bodies, order = append(bodies, body), append(order, id)
		}
	}
	b.release()
	for i, c := range clients {
		resp := c.want(200, bodies[i])
		if got := resp.Header.Get("X-Got"); i%2 == 1 && got != "42" {
			t.Errorf("%d: the handler received the trailer %q", i, got)
		}
	}
	if got := fmt.Sprint(b.handlerReceived()); got != fmt.Sprint(order) {
		t.Errorf("served in the order %s, want %s", got, order)
	}
	for _, c := range clients {
		c.wantNextRequestServed(&http.Response{})
	}
	b.wantSharedSpaceFree()
}

// The handler receives the complete body, even if parts of it arrive before, at the same
// time as, and after the request gets its slot.
//
//test:slow
func TestBodyThatArrivesInPieces(t *testing.T) {
	t.Parallel()
	for seed := range uint64(programtest.Rounds(8, 30, 2000)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			rnd := rand.New(rand.NewPCG(7, seed))
			body := unique(rnd.IntN(300_000))
			raw := post("piece", body)
			if seed%2 == 0 {
				raw = chunked("piece", body, seed%4 == 0, rnd)
			}
			raw = asGateway(raw)
			header := strings.Index(raw, "\r\n\r\n") + 4
			b := startBusy(t, echo)
			c := b.send("")
			io.WriteString(c.conn, raw[:header])
			rest, slot := raw[header:], rnd.IntN(6)
			for i := 0; len(rest) > 0; i++ {
				n := min(len(rest), 1+rnd.IntN(100_000))
				if i >= 5 {
					n = len(rest)
				}
				if i == slot || i >= 5 { // the last piece may be read only after the release
					b.release()
				}
				if _, err := io.WriteString(c.conn, rest[:n]); err != nil {
					t.Fatal(err)
				}
				rest = rest[n:]
			}
			b.release()
			c.want(200, body)
			c.wantNextRequestServed(&http.Response{})
			b.wantSharedSpaceFree()
		})
	}
}

// Only some of the long bodies arrive while their requests wait.
func TestSpaceForWaitingBodiesIsLimited(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo)
	body := unique(1 << 20)
	var clients []*client
	for i := range 10 {
		clients = append(clients, b.enqueue(i+1, post("long", body)))
	}
	programtest.Eventually(t, "all the space is in use, and no more", func() bool { return b.admission.Stats().WaitingBytes == maxWaitingBytes })
	b.release()
	var responses []*http.Response
	for _, c := range clients { // each keeps the slot until its response is read
		responses = append(responses, c.want(200, body))
	}
	for i, c := range clients {
		c.wantNextRequestServed(responses[i])
	}
	b.wantSharedSpaceFree()
}

// A request takes a place in the queue when its body has arrived.
func TestSlowBodiesDoNotFillTheQueue(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo)
	var slow []*client
	for range 5 {
		slow = append(slow, b.send(strings.TrimSuffix(post("slow", "5byte5byte"), "5byte")))
	}
	fast := b.enqueue(1, post("fast", "5byte"))
	for i, c := range slow {
		io.WriteString(c.conn, "5byte")
		b.awaitWaiting(i + 2)
	}
	b.release()
	fast.want(200, "5byte")
	for _, c := range slow {
		c.want(200, "5byte5byte")
	}
}

func TestDisconnectedClientLeavesTheQueue(t *testing.T) {
	t.Parallel()
	long := unique(1 << 20)
	rnd := rand.New(rand.NewPCG(3, 4))
	for name, raw := range map[string]string{
		"GET":          "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
		"GET, twice":   "GET / HTTP/1.1\r\nHost: x\r\n\r\nGET / HTTP/1.1\r\nHost: x\r\n\r\n",
		"5 bytes":      post("", "5byte"),
		"1 MB":         post("", long),
		"chunks":       chunked("", "5byte", true, rnd),
		"1 MB chunks":  chunked("", long, false, rnd),
		"half a chunk": "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n10\r\n5byte",
		"expects 100":  "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n",
	} {
		for _, reset := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", reset ", reset), func(t *testing.T) {
				t.Parallel()
				b := startBusy(t, echo)
				leaving := b.enqueue(1, raw)
				last := b.enqueue(2, post("last", "5byte"))
				if reset {
					_ = leaving.conn.SetLinger(0)
				}
				leaving.conn.Close()
				b.awaitWaiting(1) // while the slot is taken
				b.release()
				last.want(200, "5byte")
				if got := b.handlerReceived(); len(got) != 1 || got[0] != "last" {
					t.Errorf("the handler received %q", got)
				}
				programtest.Eventually(t, "it is logged with status 499", func() bool {
					return strings.Contains(b.output.String(), " / - 499 ") && strings.Contains(b.output.String(), "client disconnected")
				})
			})
		}
	}
}

// The connection is checked again when a slot is free.
func TestClientThatDisconnectsJustBeforeItsSlot(t *testing.T) {
	t.Parallel()
	for range programtest.Rounds(3, 10, 500) {
		b := startBusy(t, echo)
		leaving := b.enqueue(1, "GET / HTTP/1.1\r\nHost: x\r\n\r\nGET / HTTP/1.1\r\nHost: x\r\n\r\n") // net/http does not notice the disconnect
		leaving.closeAndWait()
		b.release()
		programtest.Eventually(t, "no request runs or waits", func() bool {
			return b.admission.Stats().InFlight == 0 && b.admission.Stats().Waiting[admission.CauseSlot] == 0
		})
		b.wantNothingReceived()
		b.shutDown()
	}
}

func TestContinueIsSentWithTheSlot(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo)
	c := b.enqueue(1, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n")
	rejected := b.send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nExpect: 100-continue\r\nX-Timeout: 1ms\r\n\r\n")
	if resp := rejected.want(503, ""); !resp.Close {
		t.Error("the connection stays open although the client may or may not send the body")
	}
	b.release()
	if resp, err := http.ReadResponse(c.in, nil); err != nil || resp.StatusCode != 100 {
		t.Fatalf("%v %v, want 100", resp, err)
	}
	io.WriteString(c.conn, "5byte")
	c.wantNextRequestServed(c.want(200, "5byte"))
}

func TestFullQueueRejects(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo, "max_queue=1")
	first := b.enqueue(1, post("first", "5byte"))
	for name, raw := range map[string]string{
		"GET":          "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
		"5 bytes":      post("rejected", "5byte"),
		"none of 5":    strings.TrimSuffix(post("rejected", "5byte"), "5byte"),
		"none of 1 MB": "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1048576\r\n\r\n",
		"chunks":       "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n",
	} {
		resp, body := b.send(raw).response()
		if resp.StatusCode != 503 || resp.Header.Get(contract.HeaderReject) != contract.RejectQueue || resp.Header.Get("Retry-After") != "1" {
			t.Errorf("%s: %d %v", name, resp.StatusCode, resp.Header)
		}
		if body != "max_queue reached: 1 requests running, 1 waiting; retry later or on another pod\n" {
			t.Errorf("%s: body %q", name, body)
		}
		if !resp.Close {
			t.Errorf("%s: the connection stays open", name)
		}
	}
	b.release()
	first.want(200, "5byte")
	if got := b.handlerReceived(); len(got) != 1 {
		t.Errorf("the handler received %q", got)
	}
}

// A rejection is sent before a short body has arrived. A gateway's connection stays open
// if the body arrives, and is closed if not.
//
//test:slow
func TestRejectionDoesNotWaitForTheBody(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo, "max_queue=0")
	c := b.send("POST / HTTP/1.1\r\nHost: x\r\n" + fromGateway + "Content-Length: 5\r\n\r\n")
	c.want(429, "")
	io.WriteString(c.conn, "5byteGET / HTTP/1.1\r\nHost: x\r\n"+fromGateway+"\r\n")
	c.want(429, "")
	io.WriteString(c.conn, "POST / HTTP/1.1\r\nHost: x\r\n"+fromGateway+"Content-Length: 50\r\n\r\n5byte")
	c.want(429, "")
	var timeout net.Error
	if rest, err := io.ReadAll(c.in); len(rest) > 0 || errors.As(err, &timeout) && timeout.Timeout() {
		t.Errorf("after a body that did not arrive: %q, %v", rest, err)
	}
}

func TestWaitingTimeIsLimited(t *testing.T) {
	t.Parallel()
	const queueTimeout, requestTimeout = "queue_timeout of ", "X-Timeout of "
	for name, c := range map[string]struct{ env, header, body string }{
		"queue_timeout":                {"queue_timeout=20ms", "", queueTimeout},
		"X-Timeout":                    {"queue_timeout=1h", "X-Timeout: 20ms\r\n", requestTimeout},
		"X-Timeout, no queue_timeout":  {"queue_timeout=0", "X-Timeout: 20ms\r\n", requestTimeout},
		"X-Timeout over queue_timeout": {"queue_timeout=20ms", "X-Timeout: 1h\r\n", queueTimeout},
		"invalid X-Timeout":            {"queue_timeout=20ms", "X-Timeout: -1s\r\n", queueTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := startBusy(t, echo, c.env)
			var all []*client
			for _, raw := range []string{
				"GET / HTTP/1.1\r\nHost: x\r\n" + c.header + "\r\n",
				"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n" + c.header + "\r\n5byte",
				"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n" + c.header + "\r\n",
				"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1048576\r\n" + c.header + "\r\n" + unique(1<<20),
				"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1048576\r\n" + c.header + "\r\n" + unique(1<<19),
				"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n" + c.header + "\r\n5\r\n5by",
				"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n" + c.header + "\r\nzz\r\n",
			} {
				all = append(all, b.send(raw))
			}
			for i, one := range all {
				resp, body := one.response()
				if resp.StatusCode != 503 || resp.Header.Get(contract.HeaderReject) != contract.RejectQueue || !strings.HasPrefix(body, c.body) {
					t.Errorf("%d: %d %v %q", i, resp.StatusCode, resp.Header, body)
				}
			}
			b.awaitWaiting(0)
			b.release()
			b.wantNothingReceived()
			b.wantSharedSpaceFree()
		})
	}
}

// This test counts goroutines and therefore cannot run in parallel.
//
//test:slow
func TestQueueLeaksNoGoroutines(t *testing.T) {
	b := startBusy(t, echo)
	before := runtime.NumGoroutine()
	long := unique(1 << 20)
	var waiting []*client
	for i, raw := range []string{
		"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
		strings.Replace(post("", "5byte"), "Host: x", "Host: x\r\nConnection: close", 1),
		post("", long)[:1<<19],
		"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n",
	} {
		for j := range 4 {
			waiting = append(waiting, b.enqueue(4*i+j+1, raw))
		}
		b.send(strings.Replace(raw, "Host: x", "Host: x\r\nX-Timeout: 1ms", 1)).want(503, "")
	}
	for i, c := range waiting {
		if i%2 == 0 {
			c.conn.Close()
		}
	}
	b.awaitWaiting(len(waiting) / 2)
	b.release()
	for i, c := range waiting {
		if i%2 == 1 && i < 8 {
			c.want(200, "")
		}
		c.conn.Close()
	}
	programtest.Eventually(t, "all goroutines have returned", func() bool { return runtime.NumGoroutine() <= before })
}

// X-Timeout starts when the request arrives, and exec_timeout when it gets its slot.
func TestDeadlineAfterWaiting(t *testing.T) {
	t.Parallel()
	deadlines := make(chan time.Time, 2)
	b := startBusy(t, func(w http.ResponseWriter, r *http.Request) {
		deadline, _ := r.Context().Deadline()
		deadlines <- deadline
	}, "exec_timeout=10m", "write_timeout=20m")
	withTimeout := b.enqueue(1, "GET / HTTP/1.1\r\nHost: x\r\nX-Timeout: 5m\r\n\r\n")
	without := b.enqueue(2, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	queued := time.Now()
	b.release()
	withTimeout.want(200, "")
	if deadline := <-deadlines; !deadline.Before(queued.Add(5 * time.Minute)) {
		t.Errorf("X-Timeout of 5m expires %v after the request was in the queue", deadline.Sub(queued))
	}
	without.want(200, "")
	if deadline := <-deadlines; deadline.Before(queued.Add(10 * time.Minute)) {
		t.Errorf("exec_timeout of 10m expires %v after the request was in the queue", deadline.Sub(queued))
	}
}

// read_timeout does not include the time in the queue, and does not limit the handler once the
// body is read.
func TestReadTimeoutExcludesTheQueue(t *testing.T) {
	t.Parallel()
	// Only a read that has to wait notices a deadline. The client therefore sends each byte when
	// the handler is about to read it.
	const body = "one byte after the other"
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		reading := make(chan struct{}, len(body))
		b := startReserved(t, func(w http.ResponseWriter, r *http.Request) {
			defer close(reading)
			got := make([]byte, len(body))
			for i := range got {
				reading <- struct{}{}
				if _, err := io.ReadFull(r.Body, got[i:i+1]); err != nil {
					http.Error(w, err.Error(), http.StatusRequestTimeout)
					return
				}
			}
			select {
			case <-time.After(2 * timeout):
				_, _ = w.Write(got)
			case <-r.Context().Done():
				t.Error("the request was canceled after its body had arrived")
			}
		}, "read_timeout="+timeout.String())
		c, ok := b.tryEnqueue("POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n")
		if !ok {
			return false
		}
		time.Sleep(timeout) // it began before the request was in the queue, so it has expired now
		b.release()
		rest := body
		for range reading {
			fmt.Fprintf(c.conn, "1\r\n%c\r\n", rest[0])
			if rest = rest[1:]; rest == "" {
				io.WriteString(c.conn, "0\r\n\r\n")
			}
		}
		resp, got := c.response()
		t.Logf("read_timeout=%v: %d %q", timeout, resp.StatusCode, got)
		return got == body
	})
}

// write_timeout does not include the time in the queue.
//
//test:slow
func TestWriteTimeoutExcludesTheQueue(t *testing.T) {
	t.Parallel()
	long := make([]byte, 16<<20) // only a write that has to wait notices a deadline
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		timeout *= 10
		b := startReserved(t, func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write(long) }, "write_timeout="+timeout.String())
		c := b.enqueue(1, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		time.Sleep(timeout + call.TimeoutResponseGrace) // it began before the request was in the queue
		b.release()
		var n int64
		resp, err := http.ReadResponse(c.in, nil)
		if err == nil {
			n, err = io.Copy(io.Discard, resp.Body)
		}
		t.Logf("write_timeout=%v: %d bytes, %v", timeout, n, err)
		return err == nil && n == int64(len(long))
	})
}

// A request that has waited longer than write_timeout still gets its rejection.
func TestRejectionAfterWriteTimeout(t *testing.T) {
	t.Parallel()
	b := startReserved(t, echo, "write_timeout=10ms", "queue_timeout="+(call.TimeoutResponseGrace+200*time.Millisecond).String())
	b.send(post("", "5byte")).want(503, "")
}

// read_timeout applies to the rest of the body after the request got its slot.
func TestRestOfTheBodyTimesOut(t *testing.T) {
	t.Parallel()
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		b := startReserved(t, func(w http.ResponseWriter, r *http.Request) {
			body, err := io.ReadAll(r.Body)
			if string(body) != "5byte" || !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("body %q, %v", body, err)
			}
			w.WriteHeader(http.StatusRequestTimeout)
		}, "read_timeout="+timeout.String())
		c, ok := b.tryEnqueue("POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n5byte\r\n")
		if !ok {
			return false
		}
		b.release()
		if resp := c.want(408, ""); !resp.Close {
			t.Error("the connection stays open")
		}
		return true
	})
}

// read_timeout applies to a body that does not arrive before its request can wait.
func TestBodyTimesOutBeforeTheQueue(t *testing.T) {
	t.Parallel()
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		b := startReserved(t, echo, "read_timeout="+timeout.String())
		c := b.send("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n5byte")
		if !c.getsResponse() {
			return false
		}
		if resp := c.want(408, "request body: read_timeout of "+timeout.String()+" exceeded\n"); !resp.Close {
			t.Error("the connection stays open")
		}
		b.wantNothingReceived()
		return true
	})
}

// If the handler does not read the complete body, the rest is never served as a request:
// either the next request is served correctly or the connection is closed.
//
//test:slow
func TestBodyThatTheHandlerDoesNotRead(t *testing.T) {
	t.Parallel()
	long := unique(1 << 20)
	smuggled := "GET /smuggled HTTP/1.1\r\nHost: x\r\nX-Id: smuggled\r\n\r\n"
	for name, h := range map[string]http.HandlerFunc{
		"does not read": func(w http.ResponseWriter, r *http.Request) {},
		"closes":        func(w http.ResponseWriter, r *http.Request) { r.Body.Close() },
		"reads a byte":  func(w http.ResponseWriter, r *http.Request) { _, _ = r.Body.Read(make([]byte, 1)) },
		"full duplex": func(w http.ResponseWriter, r *http.Request) {
			_ = http.NewResponseController(w).EnableFullDuplex()
		},
		"panics": func(w http.ResponseWriter, r *http.Request) { panic("on purpose") },
	} {
		for shape, raw := range map[string]string{
			"complete":      post("", smuggled),
			"complete 1 MB": post("", long),
			"partial":       "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 500\r\n\r\n" + smuggled,
			"partial 5 MB":  "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5000000\r\n\r\n" + long + smuggled,
			"no last chunk": "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n5byte\r\n",
			"invalid chunk": "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n5bytezz\r\n" + smuggled,
		} {
			t.Run(name+"/"+shape, func(t *testing.T) {
				t.Parallel()
				b := startBusy(t, func(w http.ResponseWriter, r *http.Request) {
					if r.Header.Get("X-Id") == "next" {
						echo(w, r)
						return
					}
					h(w, r)
				})
				var c *client
				if shape == "partial" { // it could not enter the queue, because its body never arrives
					b.release()
					programtest.Eventually(t, "the slot is free", func() bool { return b.admission.Stats().InFlight == 0 })
					c = b.send(raw)
				} else {
					c = b.enqueue(1, raw)
					b.release()
				}
				resp, err := http.ReadResponse(c.in, nil)
				if err == nil {
					if _, err := io.Copy(io.Discard, resp.Body); err != nil {
						t.Errorf("partial response: %v", err)
					}
					if strings.HasPrefix(shape, "complete") {
						c.wantNextRequestServed(resp)
						return
					}
				} else if name != "panics" && !strings.Contains(err.Error(), "reset") {
					t.Errorf("no response: %v", err)
				}
				go io.WriteString(c.conn, smuggled+smuggled) // the first may still belong to the body
				_, _ = io.Copy(io.Discard, c.in)
				c.conn.Close()
				programtest.Eventually(t, "no request runs", func() bool { return b.admission.Stats().InFlight == 0 })
				for _, id := range b.handlerReceived() {
					if id == "smuggled" {
						t.Error("a body was served as a request")
					}
				}
				b.wantSharedSpaceFree()
			})
		}
	}
}

//test:slow
func TestDrainServesTheQueue(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo)
	var clients []*client
	for i := range 5 {
		clients = append(clients, b.enqueue(i+1, post("", "5byte")))
	}
	b.shutDown()
	b.awaitDrain()
	b.release()
	for _, c := range clients {
		if resp := c.want(200, "5byte"); !resp.Close {
			t.Error("the connection stays open in a drain")
		}
	}
	if err := b.wait(t); err != nil {
		t.Error(err)
	}
}

func TestShutdownTimeoutRejectsTheQueue(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo, "shutdown_timeout=10ms")
	var clients []*client
	for i := range 5 {
		clients = append(clients, b.enqueue(i+1, post("", "5byte")))
	}
	b.shutDown()
	for _, c := range clients {
		if resp := c.want(503, ""); resp.Header.Get(contract.HeaderReject) != contract.RejectDraining {
			t.Errorf("the reason is %q", resp.Header.Get(contract.HeaderReject))
		}
	}
	if err := b.wait(t); err != nil {
		t.Error(err)
	}
	b.wantNothingReceived()
}

func TestKillAbortsTheQueue(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo)
	for i := range 5 {
		b.enqueue(i+1, post("", "5byte"))
	}
	b.Kill()
	if err := b.wait(t); !errors.Is(err, ErrKilled) {
		t.Errorf("got %v", err)
	}
	b.awaitWaiting(0)
	b.wantNothingReceived()
}

//test:slow
func TestHandlerExitRejectsTheQueue(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo)
	clients := []*client{
		b.enqueue(1, "GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
		b.enqueue(2, post("", unique(1<<20))),
	}
	done := make(chan struct{})
	go func() { b.failRequests(); close(done) }()
	for _, c := range clients {
		if resp := c.want(502, "the handler exited before a slot was free\n"); resp.Header.Get(contract.HeaderReject) != contract.RejectHandlerDown || !resp.Close {
			t.Errorf("%v, want the reason handler and a closed connection", resp.Header)
		}
	}
	b.release()
	<-done
	b.wantNothingReceived()
}

func TestQueueHandsRequestsBack(t *testing.T) {
	t.Parallel()
	b := startBusy(t, echo)
	request := func(handBack string) string {
		return "GET / HTTP/1.1\r\nHost: x\r\n" + fromGateway + contract.HeaderRequeue + ": " + handBack + "\r\n\r\n"
	}
	stays := b.enqueue(1, request("true"))
	if resp := b.send(request("1ms")).want(503, ""); resp.Header.Get(contract.HeaderReject) != contract.RejectQueue {
		t.Errorf("header %v", resp.Header)
	}
	b.release()
	stays.want(200, "")
}

func TestWaitShowsBesideTheHandlersTiming(t *testing.T) {
	t.Parallel()
	for format, logged := range map[string]string{"text": "s (slot)", "json": `"wait_seconds":{"slot":`} {
		b := startBusy(t, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Server-Timing", "db;dur=5") }, "log_format="+format)
		c := b.enqueue(1, post("", ""))
		b.release()
		if got := c.want(200, "").Header["Server-Timing"]; len(got) != 2 || got[0] != "db;dur=5" || !strings.HasPrefix(got[1], "fwatchdog-slot;dur=") {
			t.Errorf("Server-Timing: %q", got)
		}
		programtest.Eventually(t, "the wait is logged", func() bool { return strings.Count(b.output.String(), logged) == 1 })
	}
}
