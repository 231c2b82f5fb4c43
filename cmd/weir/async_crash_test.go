package main_test

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// callKind determines how a call must end.
type callKind int

const (
	plain        callKind = iota // 200
	retried                      // 500, then 200
	badRequest                   // 400, which is not retried
	failing                      // 500 until it is a dead letter
	withCallback                 // 200, and a callback
	slow                         // 200 after a second
	numCallKinds
)

// sentCall is a call that a crashTest has sent.
type sentCall struct {
	n     int
	kind  callKind
	query string // more query parameters for the handler
	id    string // empty if the call was not accepted
}

func (c *sentCall) body() string { return strings.Repeat(fmt.Sprintf("body of %d ", c.n), 1+c.n%40) }

func (c *sentCall) path() string {
	name, query := "reliable", ""
	switch c.kind {
	case retried:
		query = "&status=500,200"
	case badRequest:
		query = "&status=400"
	case failing:
		name, query = "failing", "&status=500"
	case slow:
		query = "&ms=1200"
	}
	return fmt.Sprintf("%s/some/path?n=%d%s%s", name, c.n, query, c.query)
}

// crashTest sends calls while processes are killed, and then checks the result of
// every accepted call.
type crashTest struct {
	t          testing.TB
	requestLog requestLog
	instances  []*program
	// targets have only the addresses of the instances, which do not change after a restart.
	targets  []*program
	receiver *httptest.Server // of callbacks

	mu        sync.Mutex
	sent      map[int]*sentCall
	accepted  int
	rejected  map[string]int // by reason
	callbacks map[string]int // by call
	stop      chan struct{}
	senders   sync.WaitGroup
	paused    atomic.Bool // the senders wait
}

func newCrashTest(t testing.TB) *crashTest {
	t.Helper()
	c := &crashTest{t: t, requestLog: newRequestLog(t), sent: map[int]*sentCall{}, rejected: map[string]int{}, callbacks: map[string]int{}, stop: make(chan struct{})}
	c.receiver = httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.callbacks[r.Header.Get("X-Call-Id")]++
	}))
	t.Cleanup(c.receiver.Close)
	return c
}

// stack returns the functions that the calls go to.
func (c *crashTest) stack(replicas int) string {
	return "functions:\n" +
		loggingFunction(c.t, "reliable", c.requestLog, []string{"max_inflight: 20"},
			append([]string{fmt.Sprintf(`weir/min: "%d"`, replicas), fmt.Sprintf(`weir/max: "%d"`, replicas)}, fastRetries...)) +
		loggingFunction(c.t, "failing", c.requestLog, []string{"max_inflight: 20"},
			append([]string{`weir/max: "1"`, `weir/retry-attempts: "2"`}, fastRetries[:2]...))
}

// start starts an instance of weir with crash points.
func (c *crashTest) start(stack string, env ...string) (*program, *crasher) {
	c.t.Helper()
	p := newLocal(c.t, stack, append([]string{
		"WEIR_LISTEN=" + programtest.FreeAddr(c.t), "WEIR_CALLBACK_ALLOW=127.0.0.1", "WEIR_SHUTDOWN_TIMEOUT=10s",
	}, env...)...)
	crash := newCrasher(c.t, p)
	p.Launch().Ready()
	p.waitStore()
	c.instances = append(c.instances, p)
	c.targets = append(c.targets, &program{&programtest.Weir{URL: p.URL}, c.t})
	return p, crash
}

// send sends calls of random kinds from four clients until finish.
func (c *crashTest) send() {
	for client := range 4 {
		c.senders.Go(func() {
			for {
				select {
				case <-c.stop:
					return
				case <-time.After(40 * time.Millisecond):
				}
				if c.paused.Load() {
					continue
				}
				c.sendCall(c.targets[client%len(c.targets)], callKind(rand.IntN(int(numCallKinds))), "")
			}
		})
	}
}

func (c *crashTest) sendCall(to *program, kind callKind, query string) *sentCall {
	c.mu.Lock()
	call := &sentCall{n: len(c.sent) + 1, kind: kind, query: query}
	c.sent[call.n] = call
	c.mu.Unlock()
	var headers []string
	if kind == withCallback {
		headers = []string{"X-Callback-Url: " + c.receiver.URL + "/callback"}
	}
	if call.n%2 == 0 { // the embedded store takes these with PutOnce
		headers = append(headers, storage.HeaderDataset+": 1", fmt.Sprintf("Idempotency-Key: record-%d", call.n))
	}
	id, r, err := to.submit(http.MethodPost, call.path(), call.body(), headers...)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case id != "":
		call.id = id
		c.accepted++
	case err != nil:
		c.rejected["no response"]++
	case r.StatusCode == http.StatusServiceUnavailable:
		c.rejected[r.Status]++
	default:
		c.t.Errorf("%s: %s %q", call.path(), r.Status, r.text)
	}
	return call
}

// maxQueued is how many calls may be queued before the senders pause. Each crash delays calls, so the
// queue would otherwise grow with every round.
const maxQueued = 500

// waitAccepted waits until n more calls were accepted.
func (c *crashTest) waitAccepted(n int) {
	c.t.Helper()
	if p := c.instances[0]; p.metric(`queue_worker_pending_messages{function_name="reliable.default",queue_name="weir"}`) > maxQueued {
		c.paused.Store(true)
		p.waitQueueEmpty("reliable")
		c.paused.Store(false)
	}
	accepted := func() int {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.accepted
	}
	before := accepted()
	programtest.Eventually(c.t, fmt.Sprintf("%d more calls are accepted", n), func() bool { return accepted() >= before+n })
}

// waitRunning sends a slow call, waits until it runs, and returns its entry in the request log.
func (c *crashTest) waitRunning() (running entry) {
	c.t.Helper()
	var call *sentCall
	before := c.requestLog.size()
	programtest.Eventually(c.t, "a call is accepted", func() bool {
		call = c.sendCall(c.targets[0], slow, "")
		return call.id != ""
	})
	programtest.Eventually(c.t, call.id+" runs", func() bool {
		all := entriesOf(c.requestLog.readFrom(before), call.id, eventStarted)
		if len(all) > 0 {
			running = all[len(all)-1]
		}
		return len(all) > 0
	})
	return running
}

// finish stops sending, waits for all accepted calls, and checks their results.
func (c *crashTest) finish() {
	c.t.Helper()
	close(c.stop)
	c.senders.Wait()
	p := c.instances[0]
	var ids []string
	byID := map[string]*sentCall{}
	for _, call := range c.sent {
		if call.id == "" {
			continue
		}
		if byID[call.id] != nil {
			c.t.Errorf("two calls have the ID %s", call.id)
		}
		ids, byID[call.id] = append(ids, call.id), call
	}
	results := p.waitAllEnded(ids)
	all := c.requestLog.read()
	c.checkReceived(all)
	letters := map[string]int{}
	for _, letter := range p.deadLetters() {
		letters[letter.ID]++
	}
	started, done := countByCall(all, eventStarted), countByCall(all, eventResponded)
	repeated := 0
	for id, call := range byID {
		// A kill may interrupt both attempts of a failing call.
		interrupted := call.kind == failing && results[id].Code == http.StatusBadGateway && started[callIDOf(id)] > 0
		if done[callIDOf(id)] == 0 && !interrupted {
			c.t.Errorf("%s was accepted (%s), but did not run: %+v", id, call.path(), results[id])
		}
		if attempts := map[callKind]int{retried: 2, failing: 2}; started[callIDOf(id)] > max(1, attempts[call.kind]) {
			repeated++
		}
		c.checkResult(call, results[id], letters[id])
	}
	for id, call := range byID {
		if call.kind != withCallback {
			continue
		}
		p.waitCall(id, "has delivered its callback", func(o storage.Call) bool { return o.Callback != nil && o.Callback.State == storage.StateSucceeded })
		c.mu.Lock()
		if c.callbacks[callIDOf(id)] == 0 {
			c.t.Errorf("no callback for %s", id)
		}
		c.mu.Unlock()
	}
	p.waitQueueEmpty("reliable")
	p.waitQueueEmpty("failing")
	c.t.Logf("%d calls sent; %d accepted, which all ran, %d of them more often than necessary; not accepted: %v", len(c.sent), len(ids), repeated, c.rejected)
}

func (c *crashTest) checkResult(call *sentCall, result storage.Call, letters int) {
	want, code, attempts := storage.StateSucceeded, http.StatusOK, 1
	switch call.kind {
	case retried:
		attempts = 2
	case badRequest:
		want, code = storage.StateFailed, http.StatusBadRequest
	case failing:
		want, code, attempts = storage.StateDead, http.StatusInternalServerError, 2
	}
	if call.kind == failing && result.Code == http.StatusBadGateway { // its pod was killed during the last attempt
		code = result.Code
	}
	// There may be additional attempts that a crash interrupted.
	if result.State != want || result.Code != code || result.Attempts < attempts || result.ID != call.id {
		c.t.Errorf("%s: %+v, want %s with %d", call.path(), result, want, code)
	}
	if letters > 1 || (letters > 0) != (want != storage.StateSucceeded) {
		c.t.Errorf("%s is %s and has %d dead letters", result.ID, result.State, letters)
	}
}

// checkReceived checks that handlers received exactly what was sent.
func (c *crashTest) checkReceived(all []entry) {
	c.t.Helper()
	for _, e := range all {
		_, query, _ := strings.Cut(e.URI, "?n=")
		number, _, _ := strings.Cut(query, "&")
		n, _ := strconv.Atoi(number)
		call := c.sent[n]
		if call == nil || e.Body != hashOf(call.body()) || e.Method != http.MethodPost || !strings.HasSuffix(call.path(), e.URI) {
			c.t.Errorf("received, but not sent: %+v", e)
		}
	}
}

// More steps at which a process can be killed, besides those of crashingStore.
const (
	whileRunning  = "while running"
	afterResponse = "after the response"
	anytime       = "at any time"
)

// crashSteps returns all steps at which weir or NATS can be killed, the most important
// first, because `make test` has only a few rounds.
func crashSteps() []string {
	all := []string{"after put", whileRunning, "before save", "before ack", "before put", "after save", anytime, "before retry", "before dead letter", "before callback put"}
	for _, step := range storeSteps {
		if !slices.Contains(all, step) {
			all = append(all, step)
		}
	}
	return all
}

// crashRounds is the number of processes that a test kills.
func crashRounds(t testing.TB) int {
	t.Helper()
	return programtest.Rounds(0, 3, 200)
}

// TestKilledInstances kills weir while it stores calls in WEIR_DATA_DIR.
//
//test:slow
func TestKilledInstances(t *testing.T) {
	t.Parallel()
	rounds := crashRounds(t)
	c := newCrashTest(t)
	p, crash := c.start(c.stack(1), "WEIR_DATA_DIR=data")
	c.send()
	for i := range rounds {
		c.waitAccepted(10)
		c.killWeir(p, crash, crashSteps()[i%len(crashSteps())])
	}
	c.waitAccepted(20)
	c.finish()
}

// killWeir kills weir at a step, and starts it again.
func (c *crashTest) killWeir(p *program, crash *crasher, step string) {
	c.t.Helper()
	switch step {
	case whileRunning:
		c.waitRunning()
		p.Signal(syscall.SIGKILL)
	case anytime:
		time.Sleep(rand.N(300 * time.Millisecond))
		p.Signal(syscall.SIGKILL)
	default:
		crash.at(crashPoint{Step: step, Victim: victimWeir})
	}
	if code := p.Wait(); code != 128+9 {
		c.t.Fatalf("weir exited with %d", code)
	}
	// A child process that weir was just starting has inherited the socket, and closes it when
	// it executes its program.
	programtest.Eventually(c.t, "the port of the killed weir is free", func() bool {
		l, err := net.Listen("tcp", p.Addr)
		if err == nil {
			l.Close()
		}
		return err == nil
	})
	p.Launch().Ready()
	p.waitStore()
}

// TestKilledNats kills a NATS server and weir alternately.
//
//test:slow
func TestKilledNats(t *testing.T) {
	t.Parallel()
	rounds := crashRounds(t)
	nats := newNats(t, "single", "")
	c := newCrashTest(t)
	p, crash := c.start(c.stack(1), "WEIR_NATS_URL="+nats.URL)
	defer func() { // before the cleanups stop the server
		if t.Failed() {
			nats.logState()
		}
	}()
	c.send()
	for i := range rounds {
		step := crashSteps()[i/2%len(crashSteps())]
		c.waitAccepted(10)
		if i%2 == 1 {
			c.killWeir(p, crash, step)
			continue
		}
		switch step {
		case whileRunning:
			c.waitRunning()
			nats.Signal(syscall.SIGKILL)
		case anytime:
			nats.Signal(syscall.SIGKILL)
		default:
			crash.at(crashPoint{Step: step, Victim: victimNats, Pid: nats.Pid()})
		}
		nats.Wait()
		nats.Start()
	}
	c.waitAccepted(20)
	c.finish()
}

// TestKilledPods kills a fwatchdog and a handler alternately.
//
//test:slow
func TestKilledPods(t *testing.T) {
	t.Parallel()
	rounds := crashRounds(t)
	c := newCrashTest(t)
	// A replica that was killed several times in a row is started after up to 30 seconds. With many
	// replicas, each is killed rarely.
	replicas := programtest.Rounds(0, 3, 20)
	p, crash := c.start(c.stack(replicas), "WEIR_DATA_DIR=data")
	p.waitReplicas("reliable", replicas)
	c.send()
	steps := []string{whileRunning, afterResponse, "before save", "before ack", "after fetch", "before retry", "after save"}
	for i := range rounds {
		victim := []string{victimPod, victimHandler}[i%2]
		c.waitAccepted(10)
		programtest.Eventually(t, "two replicas are ready", func() bool {
			r, err := p.do(http.MethodGet, "/status-function/reliable", nil)
			var status struct{ NumberReady int }
			return err == nil && json.Unmarshal([]byte(r.text), &status) == nil && status.NumberReady >= 2
		})
		switch step := steps[i/2%len(steps)]; step {
		case whileRunning:
			running := c.waitRunning()
			pid := running.Pid
			if victim == victimPod {
				pid = running.Parent
			}
			_ = syscall.Kill(pid, syscall.SIGKILL)
		case afterResponse:
			programtest.Eventually(t, "a call is accepted whose handler kills the "+victim, func() bool {
				return c.sendCall(c.targets[0], plain, "&kill="+victim+"&when=responded").id != ""
			})
		default:
			crash.at(crashPoint{Step: step, Victim: victim, RequestLog: c.requestLog})
		}
	}
	c.waitAccepted(20)
	c.finish()
}
