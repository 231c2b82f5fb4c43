package main

import (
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
	"strconv"
	"sync"
	"syscall"
	"time"
)

const (
	anyLocalPort = "127.0.0.1:0"
	// realSeeds simulations show how much of a difference is chance.
	realSeeds = 3
	// weirTimeout is how long weir may take to start or to stop.
	weirTimeout = time.Minute
)

var errWeirEnded = errors.New("weir has ended early; see its log")

// excerpt returns a part of the trace as a scenario that the local provider can run too.
// The function begins at zero replicas.
func (t *trace) excerpt(from, length, startup time.Duration, seed uint64) scenario {
	part := trace{slots: t.slots}
	for _, r := range t.requests {
		if r.at >= from && r.at-from <= length {
			part.requests = append(part.requests, request{r.at - from, r.duration})
		}
	}
	s := part.scenario(startup, seed)
	s.replicas = 0
	s.warmUp = min(traceWarmUp, s.length/3)
	s.watchdogStartup = 0
	s.labels = labels{"weir/zero": "true", "weir/max": "40"} // the local provider allows 64
	return s
}

// realRun plays the recorded requests of a scenario through the programs weir and fwatchdog.
type realRun struct {
	scenario
	program, fwatchdog string
	log                io.Writer // for weir's

	addr   string // of the gateway
	client http.Client

	mu    sync.Mutex // guards the fields below
	began time.Time
	tally tally
	late  int // requests that were sent noticeably after their time
}

// run returns after weir and its replicas have ended.
func (r *realRun) run(ctx context.Context) error {
	r.tally = tally{from: r.warmUp, to: r.length}
	r.client.Transport = &http.Transport{MaxIdleConnsPerHost: 1000}
	dir, err := os.MkdirTemp("", "weir-sim-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	var background sync.WaitGroup
	defer background.Wait()
	census, err := net.Listen("tcp", anyLocalPort)
	if err != nil {
		return err
	}
	defer census.Close()
	background.Go(func() { takeCensus(census, r.addPod) })

	stack := filepath.Join(dir, "stack.yaml")
	if err := r.writeStack(stack, census.Addr()); err != nil {
		return err
	}
	r.addr, err = freeAddr()
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	cmd := r.command(ctx, stack)
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start weir, which make build creates: %w", err)
	}
	background.Go(func() {
		_ = cmd.Wait()
		stop(errWeirEnded)
	})
	defer r.client.CloseIdleConnections()
	if err := r.awaitWeir(ctx); err != nil {
		return fmt.Errorf("wait for weir: %w", err)
	}
	r.sendAll(ctx)
	return context.Cause(ctx)
}

func freeAddr() (string, error) {
	l, err := net.Listen("tcp", anyLocalPort)
	if err != nil {
		return "", err
	}
	return l.Addr().String(), l.Close()
}

func (r *realRun) writeStack(path string, census net.Addr) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	stack, err := json.Marshal(map[string]any{"functions": map[string]any{ref.Name: map[string]any{
		"fprocess":    fmt.Sprintf("%q -handler %s -start %s", self, census, r.startup),
		"annotations": r.labels,
		"environment": map[string]string{
			"mode": "http", "max_inflight": strconv.Itoa(r.maxInflight), "upstream_url": "http://127.0.0.1:$PORT",
			"read_timeout": "1h", "write_timeout": "1h", "exec_timeout": "1h",
		},
	}}})
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(stack, '\n'), 0o600)
}

func (r *realRun) command(ctx context.Context, stack string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, r.program)
	cmd.Env = []string{
		"HOME=" + filepath.Dir(stack), "WEIR_PROVIDER=local", "WEIR_STACK=" + stack, "WEIR_FWATCHDOG=" + r.fwatchdog,
		"WEIR_LISTEN=" + r.addr, "WEIR_METRICS_LISTEN=" + anyLocalPort,
	}
	cmd.Stdout, cmd.Stderr = r.log, r.log
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = weirTimeout
	return cmd
}

func (r *realRun) awaitWeir(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, weirTimeout)
	defer cancel()
	for sleep(ctx, 50*time.Millisecond) {
		if r.get(ctx, "/status-function/"+ref.Name, new(any)) == nil {
			return nil
		}
	}
	return context.Cause(ctx)
}

// sleep returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// sendAll sends each request at its time, whether earlier ones have a response or not.
func (r *realRun) sendAll(ctx context.Context) {
	r.mu.Lock()
	r.began = time.Now()
	r.mu.Unlock()
	var open sync.WaitGroup
	defer open.Wait()
	for _, next := range r.recorded {
		if !sleep(ctx, next.at-time.Since(r.began)) {
			return
		}
		open.Go(func() { r.send(ctx, next) })
	}
}

func (r *realRun) send(ctx context.Context, next request) {
	var received int64
	sent := time.Now()
	err := r.get(ctx, "/function/"+ref.Name+"?"+next.duration.String(), &received)
	r.mu.Lock()
	defer r.mu.Unlock()
	if sent.Sub(r.began)-next.at > noticeableWait {
		r.late++
	}
	if err != nil {
		r.tally.addRejected(next)
		return
	}
	r.tally.addWait(next, time.Unix(0, received).Sub(sent))
}

// get decodes the JSON of a successful response.
func (r *realRun) get(ctx context.Context, path string, into any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+r.addr+path, nil)
	if err != nil {
		return err
	}
	resp, err := r.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

func (r *realRun) addPod(created, ended time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tally.addPod(created.Sub(r.began), ended.Sub(r.began))
}
