package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	asyncBody = 1 << 10
	// asyncClients is the number of concurrent clients when the maximum rate is measured.
	asyncClients = 64
	minEnqueued  = 5000 // calls/s
	// The latency of a 202 is measured at a constant rate of pacedRate for pacedTime, and pacedRounds
	// times if it has a bound. Its p99 must then be at most maxPacedP99 milliseconds. Calls
	// without a response count as pacedTimeout.
	pacedRate    = 1000
	maxPacedP99  = 20
	pacedRounds  = 3
	pacedTime    = 4 * time.Second
	pacedTimeout = 10 * time.Second
)

// The functions of the stack files.
const (
	// blockedFunction has one slot, and its first call never ends. All other calls stay in
	// the queue.
	blockedFunction = "blocked"
	// processingFunction takes processingTime for each call.
	processingFunction = "processing"
	// plainFunction responds immediately.
	plainFunction = "plain"

	blockedPath    = "/async-function/" + blockedFunction + "/hold"
	processingPath = "/async-function/" + processingFunction + "/"
	callPath       = "/async-call/"
)

// asyncWeir is weir with a data directory. It can be restarted. The data is on the
// disk of the temporary directory.
type asyncWeir struct {
	s         settings
	stackFile string
	env       []string
}

func (s settings) newAsyncWeir(stack string, env ...string) (*asyncWeir, error) {
	stackFile, err := s.writeStack(stack)
	if err != nil {
		return nil, err
	}
	return &asyncWeir{s: s, stackFile: stackFile, env: append(env, "WEIR_DATA_DIR="+filepath.Join(filepath.Dir(stackFile), "data"))}, nil
}

// start starts weir and waits until it accepts async calls.
func (a *asyncWeir) start(ctx context.Context) (*server, error) {
	srv, err := a.s.startWeirFromFile(ctx, a.stackFile, a.env...)
	if err != nil {
		return nil, err
	}
	// Once its store is open, weir returns a 404 for an unknown call.
	return srv.await(ctx, callPath+strings.Repeat("a", 26)+"-1", func(status int) bool { return status != http.StatusServiceUnavailable })
}

func asyncRequest(path string) []byte {
	// The role "fixed" responds when it has read these last bytes.
	return request("POST", path, strings.Repeat("x", asyncBody-len(headEnd))+string(headEnd))
}

func blockedStack(s settings) string {
	return fmt.Sprintf(`functions:
  %s:
    fprocess: %s role handler 127.0.0.1:$PORT 1 0
    environment: {mode: http, max_inflight: 1, exec_timeout: 1h, write_timeout: 1h}
    labels: {com.openfaas.scale.min: "1", com.openfaas.scale.max: "1"}
`, blockedFunction, s.self)
}

// asyncEnqueue measures how fast async calls are accepted, first while they stay in the
// queue, and then while a function processes them. The first rate is compared with that of
// synchronous calls. Calls stay in the queue because one that never ends has the only slot.
func asyncEnqueue(ctx context.Context, s settings, r *report) error {
	g := &group{}
	defer g.stop()
	handler := g.add(s.startRole(ctx, directName, "fixed"))
	if g.err != nil {
		return g.err
	}
	startFile := filepath.Join(s.dir, "open")
	if err := os.WriteFile(startFile, nil, 0o600); err != nil {
		return err
	}
	async, err := s.newAsyncWeir(blockedStack(s) + fmt.Sprintf("  %s: {url: http://%s}\n", plainFunction, handler.addr) +
		processingStack(s, processingSizes[0], startFile, s.dir))
	if err != nil {
		return err
	}
	weir := g.add(async.start(ctx))
	if g.err != nil {
		return g.err
	}
	const synchronous = weirName + ", synchronous"
	results, err := measureAlternately(ctx, s, []*server{weir, {name: synchronous, addr: weir.addr, cmd: weir.cmd}}, s.rounds, func(system *server) loadGenerator {
		if system.name == synchronous {
			return loadGenerator{conns: asyncClients, request: asyncRequest("/function/" + plainFunction + "/")}
		}
		return loadGenerator{conns: asyncClients, request: asyncRequest(blockedPath)}
	})
	if err != nil {
		return err
	}
	for _, name := range []string{weirName, synchronous} {
		if err := checkAllSucceeded(name, results[name]); err != nil {
			return err
		}
		r.addMeasurements(name, results[name])
	}
	rates := values(results[weirName], result.rate)
	r.addRequirement(fmt.Sprintf("%d clients, 1 KiB, no call runs: calls/s", asyncClients), fmt.Sprintf("≥ %d", minEnqueued), formatMedianInt(rates), median(rates) >= minEnqueued)
	r.note("calls/s ÷ those of a synchronous function that responds immediately", formatMedian(ratios(rates, values(results[synchronous], result.rate))))
	if err := pacedEnqueue(ctx, r, weir.addr, blockedPath, "no call runs", true); err != nil {
		return err
	}
	results, err = measureAlternately(ctx, s, []*server{weir}, s.rounds, func(*server) loadGenerator {
		return loadGenerator{conns: asyncClients, request: asyncRequest(processingPath)}
	})
	if err == nil {
		err = checkAllSucceeded(weirName, results[weirName])
	}
	if err != nil {
		return err
	}
	r.addMeasurements(weirName+" while calls run", results[weirName])
	rates = values(results[weirName], result.rate)
	r.note(fmt.Sprintf("%d clients, 1 KiB, calls run in %s slots: calls/s", asyncClients, processingSizes[0]), formatMedianInt(rates))
	return pacedEnqueue(ctx, r, weir.addr, processingPath, "calls run in "+processingSizes[0].String()+" slots", false)
}

// asyncUnsynced is like asyncEnqueue, but weir does not wait for the disk before it returns the 202.
func asyncUnsynced(ctx context.Context, s settings, r *report) error {
	g := &group{}
	defer g.stop()
	async, err := s.newAsyncWeir(blockedStack(s), "WEIR_NATS_SYNC=interval")
	if err != nil {
		return err
	}
	weir := g.add(async.start(ctx))
	if g.err != nil {
		return g.err
	}
	results, err := measureAlternately(ctx, s, []*server{weir}, s.rounds, func(*server) loadGenerator {
		return loadGenerator{conns: asyncClients, request: asyncRequest(blockedPath)}
	})
	if err != nil {
		return err
	}
	for _, x := range results[weirName] {
		// A busy disk may write nothing during a whole measurement.
		if x.rejected+x.failed > 0 {
			return fmt.Errorf("%d succeeded, %d rejected, %d failed; expected only successful responses", x.succeeded, x.rejected, x.failed)
		}
	}
	r.addMeasurements(weirName+", not synced", results[weirName])
	r.note(fmt.Sprintf("%d clients, 1 KiB: calls/s", asyncClients), formatMedianInt(values(results[weirName], result.rate)))
	one, err := loadGenerator{addr: weir.addr, conns: 1, request: asyncRequest(blockedPath), warmUp: warmUpTime, time: pacedTime}.run(ctx)
	if err != nil {
		return err
	}
	r.note("1 client: p50 and p99 of a 202, ms", fmt.Sprintf("%.2f, %.2f", one.p50()/1e3, one.p99()/1e3))
	return pacedEnqueue(ctx, r, weir.addr, blockedPath, "no call runs", false)
}

// pacedEnqueue measures the latency of a 202 at a constant rate of pacedRate. Calls are due
// at random times, and their latency counts from then.
func pacedEnqueue(ctx context.Context, r *report, addr, path, condition string, required bool) error {
	var p50s, p99s []float64
	good, due := 0, 0
	rounds := 1
	if required {
		rounds = pacedRounds
	}
	for range rounds {
		x, err := loadGenerator{addr: addr, request: asyncRequest(path), rate: pacedRate, warmUp: time.Second, time: pacedTime,
			maxGoodLatency: pacedTimeout, timeout: pacedTimeout, conns: 4 * asyncClients}.run(ctx)
		if err != nil {
			return err
		}
		if x.failed+x.rejected > 0 {
			return fmt.Errorf("at %d calls/s, %d of %d failed and %d were rejected", pacedRate, x.failed, x.due, x.rejected)
		}
		good, due = good+x.succeeded, due+x.due
		p50s, p99s = append(p50s, millis(x.accepted, 0.5)), append(p99s, millis(x.accepted, 0.99))
	}
	r.note(fmt.Sprintf("%d calls/s, %s: p50 of a 202, ms", pacedRate, condition), formatMedian(p50s))
	what := fmt.Sprintf("%d calls/s, %s: p99 of a 202, ms", pacedRate, condition)
	if required {
		r.addRequirement(what, fmt.Sprintf("≤ %d", maxPacedP99), formatMedian(p99s), median(p99s) <= maxPacedP99 && good == due)
	} else {
		r.note(what, formatMedian(p99s))
	}
	if good < due {
		r.note(fmt.Sprintf("%d calls/s, %s: responses", pacedRate, condition), fmt.Sprintf("%d of %d", good, due))
	}
	return nil
}

// submitCalls submits exactly n calls and returns their ids.
func submitCalls(ctx context.Context, addr, path string, n int) ([]string, error) {
	transport := &http.Transport{MaxConnsPerHost: asyncClients, MaxIdleConnsPerHost: asyncClients}
	defer transport.CloseIdleConnections()
	ids := make([]string, n)
	body := strings.Repeat("x", asyncBody)
	var next atomic.Int64
	var all sync.WaitGroup
	var failure atomic.Pointer[error]
	for range min(n, asyncClients) {
		all.Go(func() {
			for failure.Load() == nil {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				id, err := submitCall(ctx, transport, "http://"+addr+path, body)
				if err != nil {
					failure.CompareAndSwap(nil, &err)
					return
				}
				ids[i] = id
			}
		})
	}
	all.Wait()
	if err := failure.Load(); err != nil {
		return nil, *err
	}
	return ids, nil
}

func submitCall(ctx context.Context, transport *http.Transport, url, body string) (id string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	id, ok := strings.CutPrefix(resp.Header.Get("Location"), callPath)
	if resp.StatusCode != http.StatusAccepted || !ok {
		return "", fmt.Errorf("async call: %s, Location %q", resp.Status, resp.Header.Get("Location"))
	}
	return id, nil
}

// The case "async processing": processingCalls calls are queued before the function
// starts, which then processes them.
const (
	processingCalls = 10_000
	processingTime  = 10 * time.Millisecond
	// minProcessing is the minimum share of the function's capacity that must be used.
	minProcessing = 0.90
	// maxProcessingRejected is the maximum share of deliveries that pods reject.
	maxProcessingRejected = 0.01
	processingSync        = 2 * time.Second
	processingTimeout     = 2 * time.Minute
)

// poolSize is a number of pods, and the number of slots in each of them.
type poolSize struct{ pods, slots int }

// processingSizes are small, because weir and the pods share the processors.
var processingSizes = []poolSize{{2, 5}, {4, 5}}

func (p poolSize) String() string { return fmt.Sprintf("%d × %d", p.pods, p.slots) }

func (p poolSize) total() int { return p.pods * p.slots }

// capacity is in calls per second.
func (p poolSize) capacity() float64 { return float64(p.total()) / processingTime.Seconds() }

// processingStack returns the part of a stack file for processingFunction. The function
// starts to listen when startFile exists, and writes its journals to the directory
// journals.
func processingStack(s settings, size poolSize, startFile, journals string) string {
	return fmt.Sprintf(`  %s:
    fprocess: %s role async 127.0.0.1:$PORT %s %v %s
    environment: {mode: http, max_inflight: %d}
    labels: {com.openfaas.scale.min: "%d", com.openfaas.scale.max: "%[7]d"}
`, processingFunction, s.self, startFile, processingTime, journals, size.slots, size.pods)
}

const journalSuffix = ".journal"

// journalSummary summarizes the calls in the journals of all handlers.
type journalSummary struct {
	calls int
	first time.Time     // start of the first call
	last  time.Time     // end of the last call
	busy  time.Duration // sum of the durations
}

func (j journalSummary) seconds() float64 { return j.last.Sub(j.first).Seconds() }

func (j journalSummary) rate() float64 { return float64(j.calls) / j.seconds() }

// utilization is the share of the time in which the slots of the handlers were in use.
func (j journalSummary) utilization(slots int) float64 {
	return j.busy.Seconds() / j.seconds() / float64(slots)
}

func readJournals(dir string) (j journalSummary, err error) {
	files, err := filepath.Glob(filepath.Join(dir, "*"+journalSuffix))
	if err != nil {
		return j, err
	}
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			return j, err
		}
		for entry := range slices.Chunk(data, 16) {
			if len(entry) < 16 {
				return j, fmt.Errorf("%s: incomplete entry", file)
			}
			began := time.Unix(0, int64(binary.LittleEndian.Uint64(entry)))
			ended := time.Unix(0, int64(binary.LittleEndian.Uint64(entry[8:])))
			if j.calls == 0 || began.Before(j.first) {
				j.first = began
			}
			if ended.After(j.last) {
				j.last = ended
			}
			j.calls++
			j.busy += ended.Sub(began)
		}
	}
	return j, nil
}

// processingResult contains the measurements while a queue was processed.
type processingResult struct {
	journalSummary
	rejected, deliveries float64
	cpu                  time.Duration // of weir
	inflightSeconds      float64       // of all slots, as measured by the pods
	sync                 result        // of synchronous calls afterwards, with as many clients as slots
	directRate           float64       // rate of the same clients without weir
}

// asyncProcessing queues calls before the handlers listen, and measures the rate from the first
// start to the last end in their journals. It is compared with the rate that as many clients as
// there are slots reach at the replicas directly, because timers and HTTP keep even that below the
// theoretical one. The time in which slots are taken is fwatchdog's
// http_requests_in_flight_seconds_total.
func asyncProcessing(ctx context.Context, s settings, r *report) error {
	for _, size := range processingSizes {
		var rates, nominal, syncRates, taken, busy, cpu, syncCPU []float64
		rejected, deliveries, calls := 0.0, 0.0, 0
		uncertain := func() bool { return nearMedian(minProcessing, rates) || nearMedian(minProcessing, taken) }
		for len(rates) < s.rounds || len(rates) < maxRoundsFactor*s.rounds && uncertain() {
			d, err := s.processOnce(ctx, size)
			if err != nil {
				return fmt.Errorf("%s: %w", size, err)
			}
			rates = append(rates, d.rate()/d.directRate)
			nominal = append(nominal, d.rate()/size.capacity())
			taken = append(taken, d.inflightSeconds/d.seconds()/float64(size.total()))
			syncRates = append(syncRates, d.rate()/d.sync.rate())
			busy = append(busy, d.utilization(size.total()))
			cpu = append(cpu, float64(d.cpu.Microseconds())/float64(d.calls))
			syncCPU = append(syncCPU, d.sync.cpuPerResponse())
			rejected, deliveries, calls = rejected+d.rejected, deliveries+d.deliveries, calls+d.calls
		}
		slots := fmt.Sprintf("%s slots of %v, ", size, processingTime)
		r.atLeast(fmt.Sprintf("%s%d queued: calls/s ÷ those of the pods without weir", slots, processingCalls), rates, minProcessing)
		r.note(fmt.Sprintf("%scalls/s ÷ the theoretical %.0f", slots, size.capacity()), formatMedian(nominal))
		r.atLeast(slots+"share of the time in which slots are taken", taken, minProcessing)
		r.note(slots+"share of the time in which handlers work", formatMedian(busy))
		r.note(slots+"calls/s ÷ those of as many synchronous clients", formatMedian(syncRates))
		r.note(slots+"CPU of weir per async call; per synchronous call, µs", fmt.Sprintf("%.0f; %.0f", median(cpu), median(syncCPU)))
		r.addRequirement(slots+"deliveries rejected by a pod", fmt.Sprintf("< %.0f %%", maxProcessingRejected*100),
			fmt.Sprintf("%.2f %% (%.0f of %.0f)", 100*rejected/deliveries, rejected, deliveries), rejected < maxProcessingRejected*deliveries)
		r.addRequirement(slots+"calls processed by handlers", fmt.Sprint(len(rates)*processingCalls), fmt.Sprint(calls), calls == len(rates)*processingCalls)
	}
	return nil
}

// processOnce queues the calls, lets the pods start to listen, and waits until all calls have
// ended.
func (s settings) processOnce(ctx context.Context, size poolSize) (d processingResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, processingTimeout)
	defer cancel()
	journals, err := os.MkdirTemp(s.dir, "journals")
	if err != nil {
		return d, err
	}
	startFile := filepath.Join(journals, "start")
	async, err := s.newAsyncWeir("functions:\n" + processingStack(s, size, startFile, journals))
	if err != nil {
		return d, err
	}
	weir, err := async.start(ctx)
	if err != nil {
		return d, err
	}
	defer weir.stop()
	if _, err := submitCalls(ctx, weir.addr, processingPath, processingCalls); err != nil {
		return d, err
	}
	before, err := processCPU(weir.pid())
	if err != nil {
		return d, err
	}
	if err := os.WriteFile(startFile, nil, 0o600); err != nil {
		return d, err
	}
	if err := waitForCalls(ctx, weir, processingCalls); err != nil {
		return d, err
	}
	after, err := processCPU(weir.pid())
	if err != nil {
		return d, err
	}
	d.cpu = after - before
	d.journalSummary, err = readJournals(journals)
	if err != nil {
		return d, err
	}
	d.deliveries, err = weir.metric("weir_async_deliveries_total")
	if err != nil {
		return d, err
	}
	d.rejected, err = weir.metric("weir_async_refused_total")
	if err != nil {
		return d, err
	}
	replicas, err := replicasOf(weir)
	if err == nil && len(replicas) != size.pods {
		err = fmt.Errorf("%d replicas, expected %d", len(replicas), size.pods)
	}
	if err != nil {
		return d, err
	}
	for _, pod := range replicas {
		seconds, err := pod.metric("http_requests_in_flight_seconds_total")
		if err != nil {
			return d, err
		}
		d.inflightSeconds += seconds
	}
	d.sync, err = loadGenerator{addr: weir.addr, conns: size.total(), request: asyncRequest("/function/" + processingFunction + "/"),
		warmUp: warmUpTime, time: processingSync, pids: weir.pids()}.run(ctx)
	if err := errors.Join(err, checkAllSucceeded("synchronous calls", []result{d.sync})); err != nil {
		return d, err
	}
	d.directRate, err = measureReplicas(ctx, replicas, size.slots)
	return d, err
}

// measureReplicas returns the total rate of the replicas. Each has as many clients as slots.
func measureReplicas(ctx context.Context, replicas []*server, slots int) (rate float64, err error) {
	results, errs := make([]result, len(replicas)), make([]error, len(replicas))
	var all sync.WaitGroup
	for i, pod := range replicas {
		all.Go(func() {
			results[i], errs[i] = loadGenerator{addr: pod.addr, conns: slots, request: asyncRequest("/"), warmUp: warmUpTime, time: processingSync}.run(ctx)
		})
	}
	all.Wait()
	for _, r := range results {
		rate += r.rate()
	}
	return rate, errors.Join(append(errs, checkAllSucceeded("without weir", results))...)
}

// replicasOf returns the fwatchdogs that weir has started. They must not be stopped here.
func replicasOf(weir *server) (all []*server, err error) {
	pids, err := childrenOf(strconv.Itoa(weir.pid()))
	if err != nil {
		return nil, err
	}
	for _, pid := range pids {
		environ, err := os.ReadFile("/proc/" + pid + "/environ")
		if err != nil {
			return nil, err
		}
		pod := &server{name: "replica " + pid}
		for setting := range strings.SplitSeq(string(environ), "\x00") {
			if port, ok := strings.CutPrefix(setting, "port="); ok {
				pod.addr = net.JoinHostPort("127.0.0.1", port)
			} else if port, ok := strings.CutPrefix(setting, "metrics_port="); ok {
				pod.metrics = net.JoinHostPort("127.0.0.1", port)
			}
		}
		all = append(all, pod)
	}
	return all, nil
}

func childrenOf(pid string) (children []string, err error) {
	lists, err := filepath.Glob("/proc/" + pid + "/task/*/children")
	if err != nil {
		return nil, err
	}
	for _, list := range lists {
		pids, err := os.ReadFile(list)
		if err != nil {
			return nil, err
		}
		children = append(children, strings.Fields(string(pids))...)
	}
	return children, nil
}

// waitForCalls waits until n calls have ended. It does not read the metrics often, because
// weir needs CPU time to return them. The exact times are in the journals.
func waitForCalls(ctx context.Context, weir *server, n float64) error {
	for {
		ended, err := weir.metric("queue_worker_messages_processed_total")
		if err == nil && ended >= n {
			return nil
		}
		if err == nil {
			err = fmt.Errorf("%.0f of %.0f calls have ended", ended, n)
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// The long queue case measures the memory of weir with many queued calls. Their number is
// the flag -queued.
const (
	queuedCalls     = 1_000_000
	maxQueuedMemory = 500_000_000
	// queuedSample is the number of calls whose state is queried.
	queuedSample = 1000
	// queuedSlice is how long calls are submitted before their number is read again.
	queuedSlice = 2 * time.Second
	// queuedPause is the idle time before memory is measured.
	queuedPause = 2 * time.Second
)

// asyncLongQueue measures the resident memory, as the kernel reports it, with a long queue: at
// rest, after queries for calls from all parts of the queue, and after a kill -9.
func asyncLongQueue(ctx context.Context, s settings, r *report) error {
	async, err := s.newAsyncWeir(blockedStack(s))
	if err != nil {
		return err
	}
	weir, err := async.start(ctx)
	if err != nil {
		return err
	}
	defer func() { weir.stop() }()
	empty, err := memoryOf(weir)
	if err != nil {
		return err
	}
	began := time.Now()
	ids, err := s.fillQueue(ctx, weir)
	if err != nil {
		return err
	}
	took := time.Since(began)
	pending, err := pendingCalls(ctx, weir)
	if err != nil {
		return err
	}
	if pending < float64(s.queued) {
		return fmt.Errorf("%.0f calls are queued, expected %d", pending, s.queued)
	}
	r.note(fmt.Sprintf("%d calls of 1 KiB queued: calls/s, including reads of the metrics", s.queued), fmt.Sprintf("%.0f", pending/took.Seconds()))
	if err := reportMemory(r, weir, "idle", empty); err != nil {
		return err
	}
	if err := queryStates(ctx, r, weir, ids); err != nil {
		return err
	}
	if err := reportMemory(r, weir, fmt.Sprintf("after %d queries", queuedSample), empty); err != nil {
		return err
	}
	peak, err := weir.memory("VmHWM")
	if err != nil {
		return err
	}
	r.addRequirement("peak resident memory, including the time in which calls were submitted", queuedBound, megabytes(peak), peak <= maxQueuedMemory)
	weir.kill()
	began = time.Now()
	restarted, err := async.start(ctx)
	if err != nil {
		return err
	}
	weir = restarted
	r.note("after kill -9: from the start until calls are accepted, s", fmt.Sprintf("%.2f", time.Since(began).Seconds()))
	again, err := pendingCalls(ctx, weir)
	if err != nil {
		return err
	}
	r.addRequirement("queued calls after the restart", "all", fmt.Sprintf("%.0f of %.0f", again, pending), again >= pending)
	if err := reportMemory(r, weir, "after the restart", empty); err != nil {
		return err
	}
	return queryStates(ctx, r, weir, ids)
}

var queuedBound = fmt.Sprintf("≤ %d MB", maxQueuedMemory/1_000_000)

func megabytes(n int64) string { return fmt.Sprintf("%.0f MB", float64(n)/1e6) }

// fillQueue submits calls until -queued of them are in the queue. It returns the ids of
// queuedSample calls from all parts of the queue.
func (s settings) fillQueue(ctx context.Context, weir *server) (ids []string, err error) {
	for submitted := 0.0; submitted < float64(s.queued); {
		x, err := loadGenerator{addr: weir.addr, conns: asyncClients, request: asyncRequest(blockedPath), time: queuedSlice}.run(ctx)
		if err == nil {
			err = checkAllSucceeded(weirName, []result{x})
		}
		if err != nil {
			return nil, err
		}
		submitted, err = weir.metric("queue_worker_messages_submitted_total")
		if err != nil {
			return nil, err
		}
		if due := int(min(1, submitted/float64(s.queued)) * queuedSample); due > len(ids) {
			more, err := submitCalls(ctx, weir.addr, blockedPath, due-len(ids))
			if err != nil {
				return nil, err
			}
			ids = append(ids, more...)
		}
	}
	return ids, nil
}

// pendingCalls waits until the number of queued calls no longer changes, and returns it.
func pendingCalls(ctx context.Context, weir *server) (pending float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		before := pending
		pending, err = weir.metric("queue_worker_pending_messages")
		if err == nil && pending > 0 && pending == before {
			return pending, nil
		}
		select {
		case <-ctx.Done():
			return 0, fmt.Errorf("the number of queued calls keeps changing: %.0f, %.0f, %w", before, pending, err)
		case <-time.After(1500 * time.Millisecond): // weir updates it once per second
		}
	}
}

func reportMemory(r *report, weir *server, when string, empty memoryUsage) error {
	time.Sleep(queuedPause)
	now, err := memoryOf(weir)
	if err != nil {
		return err
	}
	resident, err := weir.memory("VmRSS")
	if err != nil {
		return err
	}
	r.addRequirement("resident memory, "+when, queuedBound,
		fmt.Sprintf("%s (%.0f heap in use; %.0f and %.0f without calls)", megabytes(resident), now.heap/1e6, empty.resident/1e6, empty.heap/1e6), resident <= maxQueuedMemory)
	return nil
}

// queryStates queries the state of each call in random order.
func queryStates(ctx context.Context, r *report, weir *server, ids []string) error {
	var latencies []time.Duration
	for _, i := range rand.Perm(len(ids)) {
		began := time.Now()
		state, err := stateOf(ctx, weir.addr, ids[i])
		latencies = append(latencies, time.Since(began))
		if err != nil {
			return err
		}
		if state != "queued" && state != "running" { // the first call runs
			return fmt.Errorf("call %s is %s, expected queued", ids[i], state)
		}
	}
	slices.Sort(latencies)
	r.note(fmt.Sprintf("state of one of %d calls, one after the other: p50 and p99, ms", len(ids)), fmt.Sprintf("%.2f, %.2f", millis(latencies, 0.5), millis(latencies, 0.99)))
	return nil
}

func stateOf(ctx context.Context, addr, id string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+callPath+id, nil)
	if err != nil {
		return "", err
	}
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
		return "", fmt.Errorf("state of call %s: %s: %s", id, resp.Status, text)
	}
	var call struct{ State string }
	err = json.NewDecoder(resp.Body).Decode(&call)
	return call.State, err
}
