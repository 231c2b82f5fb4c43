package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
)

// startProxies starts a handler, and the proxies that are compared in front of it.
func startProxies(ctx context.Context, s settings, g *group) []*server {
	handler := g.add(s.startRole(ctx, directName, "fixed"))
	if g.err != nil {
		return nil
	}
	env := []string{"mode=http", "fprocess=sleep infinity", "http_upstream_url=http://" + handler.addr}
	list := []*server{
		handler,
		g.add(s.watchdog(ctx, fwatchdogName, s.fwatchdog, env...)),
		g.add(s.startRole(ctx, reverseProxyName, "reverseproxy", handler.addr)),
	}
	if s.ofWatchdog != "" {
		list = append(list, g.add(s.watchdog(ctx, ofWatchdogName, s.ofWatchdog, env...)))
	}
	return list
}

func httpThroughput(ctx context.Context, s settings, r *report) error {
	g := &group{}
	defer g.stop()
	systems := startProxies(ctx, s, g)
	if g.err != nil {
		return g.err
	}
	results, err := measureAlternately(ctx, s, systems, s.rounds, func(*server) loadGenerator {
		return loadGenerator{conns: 32, request: request("GET", "/", "")}
	})
	if err != nil {
		return err
	}
	for _, system := range systems {
		r.addMeasurements(system.name, results[system.name])
	}
	if s.ofWatchdog != "" {
		r.atLeast("32 connections: requests/s ÷ of-watchdog's", ratios(values(results[fwatchdogName], result.rate), values(results[ofWatchdogName], result.rate)), 2.5)
		r.note("CPU per request ÷ of-watchdog's", formatMedian(ratios(values(results[fwatchdogName], result.cpuPerResponse), values(results[ofWatchdogName], result.cpuPerResponse))))
	}
	r.atLeast("32 connections: requests/s ÷ ReverseProxy's", ratios(values(results[fwatchdogName], result.rate), values(results[reverseProxyName], result.rate)), 1)
	r.note("CPU per request ÷ ReverseProxy's", formatMedian(ratios(values(results[fwatchdogName], result.cpuPerResponse), values(results[reverseProxyName], result.cpuPerResponse))))
	return nil
}

// latencyRounds is the factor by which measurements of the latency have more rounds, which
// are shorter by the same factor. This results in a better median, because the clock rate
// of the machine varies.
const latencyRounds = 3

func httpLatency(ctx context.Context, s settings, r *report) error {
	g := &group{}
	defer g.stop()
	systems := startProxies(ctx, s, g)
	if g.err != nil {
		return g.err
	}
	rounds := s.rounds * latencyRounds
	s.time /= latencyRounds
	results, err := measureAlternately(ctx, s, systems, rounds, func(*server) loadGenerator {
		return loadGenerator{conns: 1, request: request("GET", "/", "")}
	})
	if err != nil {
		return err
	}
	added := func(name string) []float64 {
		p50s, base := values(results[name], result.p50), values(results[directName], result.p50)
		for i := range p50s {
			p50s[i] -= base[i]
		}
		return p50s
	}
	for _, system := range systems {
		r.addMeasurements(system.name, results[system.name])
	}
	r.atMost("1 connection: added p50 ÷ ReverseProxy's", ratios(added(fwatchdogName), added(reverseProxyName)), 0.7)
	if s.ofWatchdog != "" {
		r.note("added p50 ÷ of-watchdog's", formatMedian(ratios(added(fwatchdogName), added(ofWatchdogName))))
	}
	return nil
}

// rejection measures the CPU time for a 429 while the only slot is taken.
func rejection(ctx context.Context, s settings, r *report) error {
	g := &group{}
	defer g.stop()
	handler := g.add(s.startRole(ctx, "handler", "handler", "1", "0"))
	if g.err != nil {
		return g.err
	}
	env := []string{"mode=http", "fprocess=sleep infinity", "http_upstream_url=http://" + handler.addr, "max_inflight=1",
		"exec_timeout=10m", "write_timeout=10m"}
	systems := []*server{g.add(s.watchdog(ctx, fwatchdogName, s.fwatchdog, env...))}
	if s.ofWatchdog != "" {
		systems = append(systems, g.add(s.watchdog(ctx, ofWatchdogName, s.ofWatchdog, env...)))
	}
	if g.err != nil {
		return g.err
	}
	for _, watchdog := range systems {
		conn, err := takeSlot(watchdog.addr)
		if err != nil {
			return fmt.Errorf("%s: %w", watchdog.name, err)
		}
		defer conn.Close()
	}
	text, err := rejectionOf(systems[0].addr)
	if err != nil {
		return err
	}
	const bare = "bare net/http"
	systems = append(systems, g.add(s.startRole(ctx, bare, "rejecting", string(text))))
	if g.err != nil {
		return g.err
	}
	results, err := measureAlternately(ctx, s, systems, s.rounds, func(*server) loadGenerator {
		return loadGenerator{conns: 8, request: request("GET", "/", "")}
	})
	if err != nil {
		return err
	}
	for _, system := range systems {
		r.addMeasurements(system.name, results[system.name])
	}
	for _, x := range results[fwatchdogName] {
		if x.succeeded+x.failed > 0 || x.rejected == 0 {
			return fmt.Errorf("%d rejected, %d succeeded, %d failed; expected only rejected ones", x.rejected, x.succeeded, x.failed)
		}
	}
	r.atMost("CPU per 429 ÷ that of a bare net/http handler", ratios(values(results[fwatchdogName], result.cpuPerResponse), values(results[bare], result.cpuPerResponse)), 1.5)
	if s.ofWatchdog != "" {
		r.note("CPU per 429 ÷ of-watchdog's", formatMedian(ratios(values(results[fwatchdogName], result.cpuPerResponse), values(results[ofWatchdogName], result.cpuPerResponse))))
	}
	return nil
}

// takeSlot takes the only slot of a watchdog until the connection is closed.
func takeSlot(addr string) (net.Conn, error) {
	for began := time.Now(); time.Since(began) < startTimeout; {
		conn, err := net.Dial("tcp4", addr)
		if err != nil {
			return nil, err
		}
		if _, err := conn.Write(request("GET", "/hold", "")); err != nil {
			conn.Close()
			return nil, err
		}
		// The next request may get the slot before this one. Then try again.
		time.Sleep(20 * time.Millisecond)
		if resp, err := get(addr, "/"); err == nil && resp.status == http.StatusTooManyRequests {
			return conn, nil
		}
		conn.Close()
	}
	return nil, fmt.Errorf("no rejection although the only slot is taken")
}

// rejectionOf returns the bytes of a rejection.
func rejectionOf(addr string) ([]byte, error) {
	resp, err := http.Get("http://" + addr + "/")
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusTooManyRequests {
		return nil, fmt.Errorf("status %d, expected 429", resp.StatusCode)
	}
	return httputil.DumpResponse(resp, true)
}

// overloadSlots is the capacity of the handler in the overload cases.
const overloadSlots = 8

// slowerWork is the duration of a request when there is a requirement for the latency of
// rejections. With 5 ms, ten times the capacity is more than two processors can generate
// and process, and rejections mostly wait for a processor.
const slowerWork = 20 * time.Millisecond

// overload generates ten times the load that the handler can process: ten clients for
// each of its slots, which retry after about the duration of a request. The capacity is
// measured with one client for each slot and no proxy.
func overload(ctx context.Context, s settings, r *report, work time.Duration) error {
	g := &group{}
	defer g.stop()
	handler := g.add(s.startRole(ctx, directName, "handler", fmt.Sprint(overloadSlots), work.String()))
	if g.err != nil {
		return g.err
	}
	env := []string{"mode=http", "fprocess=sleep infinity", "http_upstream_url=http://" + handler.addr,
		fmt.Sprintf("max_inflight=%d", overloadSlots)}
	const withQueue = fwatchdogName + " with a queue"
	systems := []*server{
		handler,
		g.add(s.watchdog(ctx, fwatchdogName, s.fwatchdog, env...)),
		g.add(s.watchdog(ctx, withQueue, s.fwatchdog, append(env, fmt.Sprintf("max_queue=%d", overloadSlots))...)),
	}
	if s.ofWatchdog != "" {
		systems = append(systems, g.add(s.watchdog(ctx, ofWatchdogName, s.ofWatchdog, env...)))
	}
	if g.err != nil {
		return g.err
	}
	results, err := measureAlternately(ctx, s, systems, s.rounds, func(system *server) loadGenerator {
		conns := overloadSlots
		if system != handler {
			conns *= 10
		}
		return loadGenerator{conns: conns, request: request("GET", "/work", ""), pause: work}
	})
	if err != nil {
		return err
	}
	for _, system := range systems {
		r.addMeasurements(system.name, results[system.name])
	}
	capacity := values(results[directName], result.rate)
	for _, c := range []struct{ name, suffix string }{{fwatchdogName, ""}, {withQueue, ", with a queue"}} {
		for _, x := range results[c.name] {
			if x.rejected == 0 || x.failed > 0 {
				return fmt.Errorf("%s: %d rejected, %d succeeded, %d failed", c.name, x.rejected, x.succeeded, x.failed)
			}
		}
		r.atLeast("goodput at ten times the limit"+c.suffix+" ÷ capacity of the handler", ratios(values(results[c.name], result.rate), capacity), 0.9)
		if p99 := values(results[c.name], result.rejectionP99); work >= slowerWork {
			r.atMost("p99 of a rejection"+c.suffix+", ms", p99, 1)
		} else {
			r.note("p99 of a rejection"+c.suffix+", ms", formatMedian(p99))
		}
	}
	if s.ofWatchdog != "" {
		r.note("goodput of of-watchdog ÷ capacity of the handler", formatMedian(ratios(values(results[ofWatchdogName], result.rate), capacity)))
	}
	return nil
}

// fork compares the modes that start a process per request with os/exec, with a program that
// copies its input. The modes share the start of a process, so only streaming also has one that does nothing.
func fork(ctx context.Context, s settings, r *report, mode string) error {
	const bare = "bare os/exec"
	other, otherName, bareMode := s.ofWatchdog, ofWatchdogName, mode
	if mode == "classic" {
		other, otherName, bareMode = s.classicWatchdog, "classic-watchdog", "serializing"
	}
	for _, program := range []struct{ command, body string }{{"true", ""}, {"cat", "hello, hello, hello\n"}} {
		if program.body == "" && mode != "streaming" {
			continue
		}
		g := &group{}
		env := []string{"mode=" + mode, "fprocess=" + program.command, "cgi_headers=true"}
		systems := []*server{
			g.add(s.watchdog(ctx, fwatchdogName, s.fwatchdog, env...)),
			g.add(s.startRole(ctx, bare, "forking", bareMode, program.command)),
		}
		if other != "" {
			systems = append(systems, g.add(s.watchdog(ctx, otherName, other, env...)))
		}
		if g.err != nil {
			g.stop()
			return g.err
		}
		method := "GET"
		if program.body != "" {
			method = "POST"
		}
		results, err := measureAlternately(ctx, s, systems, s.rounds, func(*server) loadGenerator {
			return loadGenerator{conns: 4, request: request(method, "/", program.body)}
		})
		g.stop()
		if err != nil {
			return err
		}
		for _, system := range systems {
			r.addMeasurements(system.name+" "+program.command, results[system.name])
		}
		r.atLeast(program.command+": requests/s ÷ those of bare os/exec", ratios(values(results[fwatchdogName], result.rate), values(results[bare], result.rate)), 0.95)
		if other != "" {
			r.note(program.command+": requests/s ÷ "+otherName+"'s", formatMedian(ratios(values(results[fwatchdogName], result.rate), values(results[otherName], result.rate))))
		}
	}
	return nil
}

const (
	smallBody = 16 << 20
	largeBody = 1 << 30
	// bodySlack is how much more memory a large body may need than a small one. Garbage
	// collection causes such differences.
	bodySlack   = 8 << 20
	bodyTimeout = 2 * time.Minute
)

// largeBodies compares the peak resident memory for a body of 1 GiB with that for 16 MiB.
func largeBodies(ctx context.Context, s settings, r *report) error {
	g := &group{}
	defer g.stop()
	handler := g.add(s.startRole(ctx, "handler", "handler", "1", "0"))
	if g.err != nil {
		return g.err
	}
	streaming := g.add(s.watchdog(ctx, fwatchdogName, s.fwatchdog, "mode=streaming", "fprocess=cat", "exec_timeout=0", "write_timeout=10m", "read_timeout=10m"))
	proxy := g.add(s.watchdog(ctx, fwatchdogName, s.fwatchdog, "mode=http", "fprocess=sleep infinity", "http_upstream_url=http://"+handler.addr,
		"exec_timeout=0", "write_timeout=10m", "read_timeout=10m"))
	if g.err != nil {
		return g.err
	}
	for _, c := range []struct {
		what     string
		server   *server
		transfer func(context.Context, string, int64) error
	}{
		{"streaming, cat: 1 GiB in and out at once", streaming, echo},
		{"http: 1 GiB in", proxy, upload},
		{"http: 1 GiB out", proxy, download},
	} {
		ctx, cancel := context.WithTimeout(ctx, bodyTimeout)
		small, _, err := peakMemory(ctx, c.server, smallBody, c.transfer)
		if err != nil {
			cancel()
			return fmt.Errorf("%s: %w", c.what, err)
		}
		large, took, err := peakMemory(ctx, c.server, largeBody, c.transfer)
		cancel()
		if err != nil {
			return fmt.Errorf("%s: %w", c.what, err)
		}
		r.addRequirement(c.what+": peak resident memory over that for 16 MiB", fmt.Sprintf("≤ %d MiB", bodySlack>>20),
			fmt.Sprintf("%.1f MiB (%.1f in total; %.0f MiB/s)", mib(large-small), mib(large), mib(largeBody)/took.Seconds()), large-small <= bodySlack)
	}
	return nil
}

func mib(n int64) float64 { return float64(n) / (1 << 20) }

// peakMemory transfers n bytes and returns the peak resident memory since the start of
// the server.
func peakMemory(ctx context.Context, s *server, n int64, transfer func(context.Context, string, int64) error) (int64, time.Duration, error) {
	began := time.Now()
	if err := transfer(ctx, s.addr, n); err != nil {
		return 0, 0, err
	}
	took := time.Since(began)
	peak, err := s.memory("VmHWM")
	return peak, took, err
}

func upload(ctx context.Context, addr string, n int64) error {
	_, err := exchange(ctx, "POST", "http://"+addr+"/sink", n)
	return err
}

func download(ctx context.Context, addr string, n int64) error {
	got, err := exchange(ctx, "GET", fmt.Sprintf("http://%s/bytes?n=%d", addr, n), 0)
	return checkLength(got, n, err)
}

func echo(ctx context.Context, addr string, n int64) error {
	got, err := exchange(ctx, "POST", "http://"+addr+"/", n)
	return checkLength(got, n, err)
}

func checkLength(got, want int64, err error) error {
	if err == nil && got != want {
		return fmt.Errorf("response of %d bytes, expected %d", got, want)
	}
	return err
}

// exchange sends n bytes, reads the response at the same time, and returns its length.
func exchange(ctx context.Context, method, url string, n int64) (int64, error) {
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	var body io.Reader
	if n > 0 {
		body = io.LimitReader(zeros{}, n)
	}
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return 0, err
	}
	if n > 0 {
		req.ContentLength = n
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("status %d", resp.StatusCode)
	}
	return io.Copy(io.Discard, bufio.NewReader(resp.Body))
}

const (
	maxBinary = 14_500_000 // size of the program file
	// maxIdle is the limit for the resident memory with a running handler, idleTime after
	// one read of the metrics.
	maxIdle  = 10 << 20
	idleTime = 2 * time.Second
)

func size(ctx context.Context, s settings, r *report) error {
	info, err := os.Stat(s.fwatchdog)
	if err != nil {
		return err
	}
	r.addRequirement("stripped binary", "≤ 14 MB", fmt.Sprintf("%.2f MB", float64(info.Size())/1e6), info.Size() <= maxBinary)
	g := &group{}
	defer g.stop()
	watchdog := g.add(s.watchdogWithHandler(ctx, fwatchdogName, s.fwatchdog))
	if g.err != nil {
		return g.err
	}
	if _, err := watchdog.metric(contract.MetricInFlight); err != nil {
		return err
	}
	select {
	case <-time.After(idleTime):
	case <-ctx.Done():
		return ctx.Err()
	}
	idle, err := watchdog.memory("VmRSS")
	if err != nil {
		return err
	}
	r.addRequirement("idle resident memory, http mode", "≤ 10 MiB", fmt.Sprintf("%.1f MiB", mib(idle)), idle <= maxIdle)
	if err := idleConnections(ctx, watchdog, idle, r); err != nil {
		return err
	}
	return restAfterLoad(ctx, s, r)
}

// maxRestTime is how long fwatchdog may keep the memory of a load.
const maxRestTime = 12 * time.Second

// restAfterLoad measures the memory of a new watchdog when a heavy load has ended.
func restAfterLoad(ctx context.Context, s settings, r *report) error {
	watchdog, err := s.watchdogWithHandler(ctx, fwatchdogName, s.fwatchdog)
	if err != nil {
		return err
	}
	defer watchdog.stop()
	if err := errors.Join(heavyLoad(ctx, watchdog), wait.Sleep(ctx, maxRestTime)); err != nil {
		return err
	}
	peak, peakErr := watchdog.memory("VmHWM")
	resident, err := watchdog.memory("VmRSS")
	r.addRequirement(fmt.Sprintf("resident memory %s after %d connections, with a peak of %.0f MiB", maxRestTime, loadIdleConns+loadConns, mib(peak)),
		"≤ 10 MiB", fmt.Sprintf("%.1f MiB", mib(resident)), resident <= maxIdle)
	return errors.Join(peakErr, err)
}

const (
	numIdle = 2000
	// maxIdleConn is the limit for the resident memory of one idle connection.
	maxIdleConn = 17 << 10
	// maxStack is exceeded if requests outgrow a stack of 4 KiB, which makes new connections slower.
	maxStack = 5 << 10
)

// idleConnections measures the memory of connections that wait for their next request. before is the
// resident memory without them.
func idleConnections(ctx context.Context, watchdog *server, before int64, r *report) error {
	for range numIdle {
		conn, err := net.Dial("tcp", watchdog.addr)
		if err != nil {
			return err
		}
		defer conn.Close()
		if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: bench\r\n\r\n"); err != nil {
			return err
		}
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			return err
		}
		if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != http.StatusOK {
			return fmt.Errorf("response of an idle connection: %s, %v", resp.Status, err)
		}
	}
	select {
	case <-time.After(idleTime):
	case <-ctx.Done():
		return ctx.Err()
	}
	after, err := watchdog.memory("VmRSS")
	if err != nil {
		return err
	}
	each := (after - before) / numIdle
	r.addRequirement(fmt.Sprintf("resident memory of each of %d idle connections", numIdle), "≤ 17 KiB", fmt.Sprintf("%.1f KiB", float64(each)/1024), each <= maxIdleConn)
	usage, err := memoryOf(watchdog)
	stack := usage.stack / numIdle
	r.addRequirement("stack of each of them", "≤ 5 KiB", fmt.Sprintf("%.1f KiB", stack/1024), stack <= maxStack)
	return err
}

// watchdogWithHandler starts a watchdog that starts its handler itself.
func (s settings) watchdogWithHandler(ctx context.Context, name, path string) (*server, error) {
	addr, err := freeAddr()
	if err != nil {
		return nil, err
	}
	return s.watchdog(ctx, name, path, "mode=http", "fprocess="+s.self+" role fixed "+addr, "http_upstream_url=http://"+addr)
}
