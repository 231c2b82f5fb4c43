package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/test/support/programtest"
)

// lookup is a ReverseProxy that queries its provider for each request.
const lookup = "ReverseProxy with lookup"

// startWeir starts weir with the local provider. stack is the content of its stack file.
func (s settings) startWeir(ctx context.Context, stack string) (*server, error) {
	path, err := s.writeStack(stack)
	if err != nil {
		return nil, err
	}
	return s.startWeirFromFile(ctx, path)
}

func (s settings) writeStack(stack string) (path string, err error) {
	dir, err := os.MkdirTemp(s.dir, "stack")
	if err != nil {
		return "", err
	}
	path = filepath.Join(dir, "stack.yaml")
	return path, os.WriteFile(path, []byte(stack), 0o600)
}

// password is that of weir's admin.
const password = "bench"

func (s settings) startWeirFromFile(ctx context.Context, stackFile string, env ...string) (*server, error) {
	addr, err := freeAddr()
	if err != nil {
		return nil, err
	}
	metrics, err := freeAddr()
	if err != nil {
		return nil, err
	}
	srv, err := startServer(ctx, weirName, addr, s.quiet, append([]string{
		"WEIR_PROVIDER=local", "WEIR_STACK=" + stackFile, "WEIR_FWATCHDOG=" + s.fwatchdog,
		"WEIR_LISTEN=" + addr, "WEIR_METRICS_LISTEN=" + metrics, "WEIR_BASIC_AUTH_PASSWORD=" + password,
	}, env...), slices.Concat(s.weirPrefix, []string{s.weir})...)
	if err != nil {
		return nil, err
	}
	srv.metrics = metrics
	// weir already responds before it has read the functions.
	return srv.await(ctx, "/healthz", isOK)
}

// startGateways starts a handler, and gateways that forward requests to it: weir, a ReverseProxy
// that queries its provider for each request, and a ReverseProxy that does not.
func startGateways(ctx context.Context, s settings, g *group) []*server {
	handler := g.add(s.startRole(ctx, directName, "fixed"))
	provider := g.add(s.startRole(ctx, "", "provider"))
	if g.err != nil {
		return nil
	}
	weir := g.add(s.startWeir(ctx, fmt.Sprintf("functions:\n  plain: {url: http://%s}\n", handler.addr)))
	if g.err != nil {
		return nil
	}
	return []*server{
		handler,
		weir,
		g.add(s.startRole(ctx, lookup, "lookup", handler.addr, provider.addr)),
		g.add(s.startRole(ctx, reverseProxyName, "reverseproxy", handler.addr)),
	}
}

func gatewayThroughput(ctx context.Context, s settings, r *report) error {
	results, err := measureGateways(ctx, s, r, 32)
	if err != nil {
		return err
	}
	rates := func(name string) []float64 { return values(results[name], result.rate) }
	r.atLeast("32 connections: requests/s ÷ those of a ReverseProxy that queries its provider for each request", ratios(rates(weirName), rates(lookup)), 2)
	r.atLeast("32 connections: requests/s ÷ ReverseProxy's", ratios(rates(weirName), rates(reverseProxyName)), 0.9)
	for _, other := range []string{lookup, reverseProxyName} {
		r.note("CPU per request ÷ that of "+other, formatMedian(ratios(values(results[weirName], result.cpuPerResponse), values(results[other], result.cpuPerResponse))))
	}
	return nil
}

func gatewayLatency(ctx context.Context, s settings, r *report) error {
	s.rounds *= latencyRounds
	s.time /= latencyRounds
	results, err := measureGateways(ctx, s, r, 1)
	if err != nil {
		return err
	}
	base := values(results[directName], result.p50)
	for _, name := range []string{weirName, lookup, reverseProxyName} {
		added := values(results[name], result.p50)
		for i := range added {
			added[i] -= base[i]
		}
		r.note("1 connection: added p50, µs, "+name, formatMedian(added))
	}
	return nil
}

// measureGateways measures all gateways. It returns an error if a request fails.
func measureGateways(ctx context.Context, s settings, r *report, conns int) (map[string][]result, error) {
	g := &group{}
	defer g.stop()
	systems := startGateways(ctx, s, g)
	if g.err != nil {
		return nil, g.err
	}
	const path = "/function/plain/"
	if err := waitForStatus(ctx, systems[1].addr, path, isOK); err != nil {
		return nil, fmt.Errorf("%s: %w", weirName, err)
	}
	results, err := measureAlternately(ctx, s, systems, s.rounds, func(*server) loadGenerator {
		return loadGenerator{conns: conns, request: request("GET", path, "")}
	})
	if err != nil {
		return nil, err
	}
	for _, system := range systems {
		r.addMeasurements(system.name, results[system.name])
		if err := checkAllSucceeded(system.name, results[system.name]); err != nil {
			return nil, err
		}
	}
	return results, nil
}

// The case of waiting requests sends waitingRequests requests at the same time, each on its
// own connection, to a function without replicas.
const (
	waitingRequests = 8000
	// maxPerRequest is the maximum heap and stack of weir per request. There is no garbage
	// collection before the measurement.
	maxPerRequest = 32 << 10
	waitingName   = "sleeper"
	waitingBody   = "hello"
	// spareDescriptors is the number of descriptors that are needed in addition to one per
	// request.
	spareDescriptors = 1000
	waitingInflight  = 100 // max_inflight of the function
	// waitingTimeout is the maximum time until all requests wait, and also the maximum time
	// until all have a response.
	waitingTimeout = 90 * time.Second
	// maxDials limits how many connections are opened at the same time, so that the backlog
	// of the listener does not overflow.
	maxDials = 64
)

// burstResult counts the responses to a burst of requests.
type burstResult struct {
	Statuses    map[int]int
	Wrong       int       // number of responses whose body is not that of the request
	Failed      int       // number of requests without a response
	Error       string    // one of the errors
	First, Last time.Time // when the first and the last response arrived
}

// burstClients sends args[0] requests for the path args[1] at the same time, and prints a
// burstResult.
func burstClients(addr string, args []string) error {
	n, err := strconv.Atoi(args[0])
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(sendBurst(addr, args[1], n))
}

func sendBurst(addr, path string, n int) *burstResult {
	b := &burstResult{Statuses: map[int]int{}}
	post := request("POST", path, waitingBody)
	dials := make(chan struct{}, maxDials)
	var all sync.WaitGroup
	var mu sync.Mutex
	for range n {
		all.Go(func() {
			status, body, err := sendOne(addr, post, dials)
			mu.Lock()
			defer mu.Unlock()
			b.count(status, body, err)
		})
	}
	all.Wait()
	return b
}

func (b *burstResult) count(status int, body string, err error) {
	if err != nil {
		b.Failed++
		b.Error = err.Error()
		return
	}
	b.Last = time.Now()
	if b.First.IsZero() {
		b.First = b.Last
	}
	b.Statuses[status]++
	switch {
	case status != http.StatusOK:
		b.Error = fmt.Sprintf("status %d: %s", status, body)
	case body != waitingBody:
		b.Wrong++
	}
}

func sendOne(addr string, post []byte, dials chan struct{}) (status int, body string, err error) {
	dials <- struct{}{}
	conn, err := net.DialTimeout("tcp4", addr, waitingTimeout)
	if err == nil {
		_, err = conn.Write(post)
	}
	<-dials
	if err != nil {
		return 0, "", err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(2 * waitingTimeout))
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	return resp.StatusCode, string(text), err
}

// gatewayWaiting measures the memory of requests that wait for a function with one replica of
// 100 slots. The clients are another process, and the handler listens once weir's metrics show
// that all requests wait. Heap and stack include garbage, and are counted from their values before.
func gatewayWaiting(ctx context.Context, s settings, r *report) error {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return err
	}
	// Go programs raise their soft limit to the hard limit.
	if limit.Max < waitingRequests+spareDescriptors {
		r.note("not measured", fmt.Sprintf("the hard limit of open files is %d, %d are needed", limit.Max, waitingRequests+spareDescriptors))
		return nil
	}
	startFile := filepath.Join(s.dir, "start")
	g := &group{}
	defer g.stop()
	// There is only one replica, because this measures the gateway.
	weir := g.add(s.startWeir(ctx, fmt.Sprintf(`functions:
  %s:
    fprocess: %s role delayed 127.0.0.1:$PORT %s
    environment: {mode: http, max_inflight: %d, max_queue: %d}
    labels: {com.openfaas.scale.max: "1", com.openfaas.scale.zero: "true"}
`, waitingName, s.self, startFile, waitingInflight, waitingInflight)))
	if g.err != nil {
		return g.err
	}
	before, err := memoryOf(weir)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 3*waitingTimeout)
	defer cancel()
	var out bytes.Buffer
	clients := exec.CommandContext(ctx, s.self, s.role("burst", weir.addr, strconv.Itoa(waitingRequests), "/function/"+waitingName)[1:]...)
	clients.Stdout, clients.Stderr = &out, &out
	if err := clients.Start(); err != nil {
		return err
	}
	waiting, err := waitUntilAllWait(ctx, weir)
	if err != nil {
		cancel()
		return errors.Join(err, clients.Wait(), errors.New(out.String()+weir.output()))
	}
	started := time.Now()
	if err := os.WriteFile(startFile, nil, 0o600); err != nil {
		return err
	}
	if err := clients.Wait(); err != nil {
		return fmt.Errorf("clients: %w: %s", err, out.String())
	}
	var b burstResult
	if err := json.Unmarshal(out.Bytes(), &b); err != nil {
		return fmt.Errorf("clients: %w: %s", err, out.String())
	}
	b.report(r, before, waiting, started)
	return nil
}

// waitUntilAllWait waits until all requests wait in weir, and returns its memory usage.
func waitUntilAllWait(ctx context.Context, weir *server) (memoryUsage, error) {
	ctx, cancel := context.WithTimeout(ctx, waitingTimeout)
	defer cancel()
	err := programtest.PollContext(ctx, func() error {
		n, err := weir.metric("weir_held_requests")
		if err == nil && n != waitingRequests {
			err = fmt.Errorf("%.0f requests wait, expected %d", n, waitingRequests)
		}
		return err
	})
	if err != nil {
		return memoryUsage{}, err
	}
	return memoryOf(weir)
}

func (b *burstResult) report(r *report, before, waiting memoryUsage, started time.Time) {
	each := (waiting.heap + waiting.stack - before.heap - before.stack) / waitingRequests
	r.addRequirement(fmt.Sprintf("%d requests wait for one function: heap and stack in use per request", waitingRequests), fmt.Sprintf("≤ %d KiB", maxPerRequest>>10),
		fmt.Sprintf("%.1f KiB (%.1f heap, %.1f stack)", each/1024, (waiting.heap-before.heap)/waitingRequests/1024, (waiting.stack-before.stack)/waitingRequests/1024), each <= maxPerRequest)
	good := b.Statuses[http.StatusOK] - b.Wrong
	measured := fmt.Sprint(good)
	if good != waitingRequests {
		measured = fmt.Sprintf("%d (by status %v, %d wrong, %d failed: %.100s)", good, b.Statuses, b.Wrong, b.Failed, b.Error)
	}
	r.addRequirement("complete responses with status 200", fmt.Sprint(waitingRequests), measured, good == waitingRequests)
	r.note("resident memory per request", fmt.Sprintf("%.1f KiB", (waiting.resident-before.resident)/waitingRequests/1024))
	r.note("from the start of the handler to the first and the last response, ms",
		fmt.Sprintf("%d, %d", b.First.Sub(started).Milliseconds(), b.Last.Sub(started).Milliseconds()))
}

// The wake-up case measures how long a request takes if the function has no replicas. make
// e2e measures this in a cluster.
const (
	wakeUps  = 10
	wakeName = "waker"
)

// wakeStages are the histograms of weir for the stages of a wake-up. All measure the time
// since the arrival of the request.
var wakeStages = []struct{ metric, what string }{
	{"weir_wake_scale_seconds_sum", "from the request until the provider has accepted the replicas, ms"},
	{"weir_wake_started_seconds_sum", "from the request until the replica is ready, ms"},
	{"weir_wake_first_byte_seconds_sum", "from the request until weir gets the first byte of the response, ms"},
}

// gatewayWakeUp measures a request to a function at zero, whose replica is a fwatchdog with a
// handler that starts immediately. For comparison, the same replica is started without weir and
// probed every 1 to 2 ms.
func gatewayWakeUp(ctx context.Context, s settings, r *report) error {
	g := &group{}
	defer g.stop()
	weir := g.add(s.startWeir(ctx, fmt.Sprintf(`functions:
  %s:
    fprocess: %s role fixed 127.0.0.1:$PORT
    environment: {mode: http}
    labels: {com.openfaas.scale.zero: "true", com.openfaas.scale.max: "1"}
`, wakeName, s.self)))
	if g.err != nil {
		return g.err
	}
	stages, total, bare := make([][]float64, len(wakeStages)), []float64{}, []float64{}
	for range wakeUps {
		took, parts, err := wakeOnce(ctx, weir)
		if err != nil {
			return err
		}
		total = append(total, took)
		for i, part := range parts {
			stages[i] = append(stages[i], part)
		}
		began := time.Now()
		replica, err := s.watchdogWithHandler(ctx, fwatchdogName, s.fwatchdog)
		if err != nil {
			return err
		}
		bare = append(bare, milliseconds(time.Since(began)))
		replica.stop()
	}
	for i, stage := range wakeStages {
		r.note(fmt.Sprintf("%d wake-ups: %s", wakeUps, stage.what), formatMedian(stages[i]))
	}
	r.note(fmt.Sprintf("%d wake-ups: from the request until the client has the response, ms", wakeUps), formatMedian(total))
	r.note("without weir: from the start of the same replica until its first response, ms", formatMedian(bare))
	return nil
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1e3 }

// wakeOnce scales the function to zero and sends a request. It returns the total time
// for the client, and the stages as measured by weir, in milliseconds.
func wakeOnce(ctx context.Context, weir *server) (took float64, stages []float64, err error) {
	if err := scaleToZero(ctx, weir); err != nil {
		return 0, nil, err
	}
	before, err := wakeSums(weir)
	if err != nil {
		return 0, nil, err
	}
	began := time.Now()
	resp, err := get(weir.addr, "/function/"+wakeName)
	took = milliseconds(time.Since(began))
	if err == nil && resp.status != http.StatusOK {
		err = fmt.Errorf("status %d", resp.status)
	}
	if err != nil {
		return 0, nil, fmt.Errorf("request at zero replicas: %w", err)
	}
	stages, err = wakeSums(weir)
	if err != nil {
		return 0, nil, err
	}
	for i := range stages {
		stages[i] = (stages[i] - before[i]) * 1e3
		if stages[i] <= 0 {
			return 0, nil, fmt.Errorf("%s did not increase: the function was not at zero replicas", wakeStages[i].metric)
		}
	}
	return took, stages, nil
}

func wakeSums(weir *server) ([]float64, error) {
	sums := make([]float64, len(wakeStages))
	for i, stage := range wakeStages {
		var err error
		sums[i], err = weir.metric(stage.metric)
		if err != nil {
			return nil, err
		}
	}
	return sums, nil
}

// scaleToZero scales the function to zero and waits until all replicas have stopped.
func scaleToZero(ctx context.Context, weir *server) error {
	addr := weir.addr
	resp, err := http.Post("http://admin:"+password+"@"+addr+"/system/scale-function/"+wakeName, "application/json",
		strings.NewReader(`{"serviceName":"`+wakeName+`","replicas":0}`))
	if err != nil {
		return err
	}
	resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("scale to zero: %s", resp.Status)
	}
	return eventually(ctx, func() error {
		resp, err := http.Get("http://admin:" + password + "@" + addr + functionPath + wakeName)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		var f functionStatus
		if err := json.NewDecoder(resp.Body).Decode(&f); err != nil {
			return err
		}
		if f.Replicas+f.AvailableReplicas > 0 {
			return fmt.Errorf("%d replicas, %d of them available, after scaling to zero", f.Replicas, f.AvailableReplicas)
		}
		// The status leaves out a replica that stops, and the next one would wait for it.
		if left := proctable.DescendantsOf(weir.pid()); len(left) > 0 {
			return fmt.Errorf("%d processes still run after scaling to zero", len(left))
		}
		return nil
	})
}
