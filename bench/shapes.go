package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
)

// shape is a kind of traffic.
type shape struct {
	name, path string
	length     int64 // of the response's body
	conns      int
	header     []string
	post       int // length of the request's body; 0 for a GET
}

const (
	smallPath     = "/small"
	smallResponse = "hello\n"
	smallLength   = int64(len(smallResponse))
)

var browserHeader = []string{
	"User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 Chrome/140.0 Safari/537.36",
	"Accept: application/json, */*",
	"Accept-Encoding: gzip, br",
	"Accept-Language: en-GB,en;q=0.9",
	"Cookie: s=" + strings.Repeat("c", 300),
	"Authorization: Bearer " + strings.Repeat("t", 600),
	"X-Forwarded-For: 192.0.2.1",
	"X-Forwarded-Proto: https",
	"X-Request-Id: 0123456789abcdef",
	"Traceparent: 00-" + strings.Repeat("1", 32) + "-" + strings.Repeat("2", 16) + "-01",
	"Referer: https://shop.example/cart",
}

var shapes = []shape{
	{name: "small", path: smallPath, length: smallLength, conns: 32},
	{name: "one-client", path: smallPath, length: smallLength, conns: 1},
	{name: "real-headers", path: smallPath, length: smallLength, conns: 32, header: browserHeader},
	{name: "post-1k", path: smallPath, length: smallLength, conns: 32, post: 1024},
	{name: "get-100k", path: "/100k", length: 100_000, conns: 32},
	{name: "get-10m", path: "/10m", length: 10_000_000, conns: 4},
	{name: "new-connections", path: smallPath, length: smallLength, conns: 32, header: []string{"Connection: close"}},
	{name: "1000-clients", path: smallPath, length: smallLength, conns: 1000},
}

// Bounds for requests/s, as a share of the better peer's.
const (
	minMeanOfShapes = 0.93
	minShape        = 0.80
	minPostShape    = 0.90
	minChain        = 0.85
)

// maxRoundsFactor limits the rounds of a measurement that is close to its bound.
const maxRoundsFactor = 4

// bound is that of fwatchdog alone.
func (sh shape) bound() float64 {
	if sh.post > 0 {
		return minPostShape
	}
	return minShape
}

// chainShapes are those to which minChain applies.
var chainShapes = []string{"small", "post-1k"}

// quotaShapes are measured under a quota of quotaCPU processors, unless -shapes names others.
var quotaShapes = []string{"small", "post-1k", "get-100k"}

const quotaCPU = 0.5

// shapeList is the value of the flag -shapes.
type shapeList []string

func (l *shapeList) String() string { return strings.Join(*l, ",") }

func (l *shapeList) Set(text string) error {
	var known []string
	for _, sh := range shapes {
		known = append(known, sh.name)
	}
	*l = strings.Split(text, ",")
	for _, name := range *l {
		if !slices.Contains(known, name) {
			return fmt.Errorf("there is no shape %q; choose from %s", name, strings.Join(known, ","))
		}
	}
	return nil
}

// selected returns the shapes in the list, or all if it is empty.
func (l shapeList) selected() []shape {
	return slices.DeleteFunc(slices.Clone(shapes), func(sh shape) bool { return len(l) > 0 && !slices.Contains(l, sh.name) })
}

// route is what a client calls: one proxy, or several in a row.
type route struct {
	name, url string
	servers   []*server
}

func routeThrough(prefix string, servers ...*server) route {
	return route{servers[0].name, "http://" + servers[0].addr + prefix, servers}
}

// sample is one measurement of a route.
type sample struct {
	rate float64 // requests/s
	cpu  float64 // µs per request, of all proxies of the route
	p99  float64 // ms
}

// wrkSummary makes wrk print its result as the last line. It costs nothing per request.
const wrkSummary = `
function done(summary, latency)
	local e = summary.errors
	print(string.format('{"Requests":%d,"Micros":%d,"P99":%d,"Errors":{"connect":%d,"read":%d,"write":%d,"status":%d,"timeout":%d}}',
		summary.requests, summary.duration, latency:percentile(99), e.connect, e.read, e.write, e.status, e.timeout))
end
`

type wrkResult struct {
	Requests, Micros, P99 float64
	Errors                map[string]int
}

// readWrkResult reads the output of wrk. It returns an error unless all requests succeeded.
func readWrkResult(out []byte) (x wrkResult, err error) {
	out = bytes.TrimSpace(out)
	if err := json.Unmarshal(out[bytes.LastIndexByte(out, '\n')+1:], &x); err != nil {
		return x, fmt.Errorf("wrk printed no result: %w\n%s", err, out)
	}
	failed := 0
	for _, n := range x.Errors {
		failed += n
	}
	if failed > 0 || x.Requests == 0 {
		return x, fmt.Errorf("%.0f responses, %d errors: %v", x.Requests, failed, x.Errors)
	}
	return x, nil
}

// measure runs wrk for -time, rounded up to whole seconds.
func (sh shape) measure(ctx context.Context, s settings, to route) (sample, error) {
	script, file := wrkSummary, filepath.Join(s.dir, "wrk.lua")
	if sh.post > 0 {
		script += fmt.Sprintf(`wrk.method = "POST"; wrk.body = string.rep("x", %d)`, sh.post)
	}
	if err := os.WriteFile(file, []byte(script), 0o600); err != nil {
		return sample{}, err
	}
	args := []string{"-t1", fmt.Sprintf("-d%d", (s.time+time.Second-1)/time.Second), "-c" + strconv.Itoa(sh.conns), "-s", file}
	for _, line := range sh.header {
		args = append(args, "-H", line)
	}
	pids := withChildren(to.servers)
	before, err := processCPU(pids...)
	if err != nil {
		return sample{}, err
	}
	out, err := exec.CommandContext(ctx, "wrk", append(args, to.url+sh.path)...).CombinedOutput()
	if err != nil {
		return sample{}, fmt.Errorf("wrk: %w: %s", err, out)
	}
	after, err := processCPU(pids...)
	if err != nil {
		return sample{}, err
	}
	x, err := readWrkResult(out)
	if err != nil {
		return sample{}, err
	}
	// Otherwise, the kernel would write the logs to the disk during a later measurement.
	for _, srv := range to.servers {
		if srv.log != "" {
			err = errors.Join(err, os.Truncate(srv.log, 0))
		}
	}
	return sample{x.Requests / x.Micros * 1e6, float64((after - before).Microseconds()) / x.Requests, x.P99 / 1e3}, err
}

// check sends one request, because wrk accepts redirects and any body.
func (sh shape) check(ctx context.Context, to route) error {
	method := "GET"
	if sh.post > 0 {
		method = "POST"
	}
	return eventually(ctx, func() error {
		got, err := exchange(ctx, method, to.url+sh.path, int64(sh.post))
		return checkLength(got, sh.length, err)
	})
}

// comparison contains the samples of each route by round. The first route is ours, the others are its peers.
type comparison [][]sample

// compare adds rounds while it is uncertain on which side of bound the ratio of requests/s is.
func (sh shape) compare(ctx context.Context, s settings, routes []route, bound float64) (comparison, error) {
	for _, to := range routes {
		if err := sh.check(ctx, to); err != nil {
			return nil, fmt.Errorf("%s, %s: %w", sh.name, to.name, err)
		}
	}
	c := make(comparison, len(routes))
	for round := 0; round < s.rounds || round < maxRoundsFactor*s.rounds && nearMedian(bound, c.rates()); round++ {
		for _, i := range order(round, len(routes)) {
			x, err := sh.measure(ctx, s, routes[i])
			if err != nil {
				return nil, fmt.Errorf("%s, %s: %w", sh.name, routes[i].name, err)
			}
			c[i] = append(c[i], x)
		}
	}
	fmt.Fprintln(os.Stderr, " ", strings.Join(c.row(sh), " | "))
	return c, nil
}

// ofBest divides our value in each round by the best value of the peers in that round.
func (c comparison) ofBest(get func(sample) float64, best func([]float64) float64) (shares []float64) {
	for round, ours := range c[0] {
		var peers []float64
		for _, peer := range c[1:] {
			peers = append(peers, get(peer[round]))
		}
		shares = append(shares, get(ours)/best(peers))
	}
	return shares
}

func (c comparison) rates() []float64 {
	return c.ofBest(func(x sample) float64 { return x.rate }, slices.Max)
}

// medians formats the median of each route.
func (c comparison) medians(format func(float64) string, get func(sample) float64) string {
	var cells []string
	for _, samples := range c {
		cells = append(cells, format(median(values(samples, get))))
	}
	return strings.Join(cells, " / ")
}

// shapeTable returns the heading of a table of docs/internals/performance.md.
func shapeTable(routes []route) [][]string {
	var names []string
	for _, to := range routes {
		names = append(names, to.name)
	}
	return [][]string{{"shape", "requests/s: " + strings.Join(names, " / "), "ratio", "CPU per request, µs", "ratio", "p99, ms"}}
}

func (c comparison) row(sh shape) []string {
	cpu := func(x sample) float64 { return x.cpu }
	return []string{
		sh.name,
		c.medians(formatFigure, func(x sample) float64 { return x.rate }), fmt.Sprintf("%.2f", median(c.rates())),
		c.medians(formatFigure, cpu), fmt.Sprintf("%.2f", median(c.ofBest(cpu, slices.Min))),
		c.medians(formatFigure, func(x sample) float64 { return x.p99 }),
	}
}

// compareProxies measures fwatchdog, nginx and HAProxy, each with a quota of its own unless cpu is 0.
// It adds their table, and returns the ratios of requests/s for each selected shape.
func compareProxies(ctx context.Context, s settings, r *report, cpu float64) (rates [][]float64, err error) {
	var quotas [3]*cgroup.Group
	for i := 0; cpu > 0 && i < len(quotas); i++ {
		quotas[i], err = cgroup.New(cgroup.Limits{CPU: cpu})
		if err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, quotas[i].Close()) }()
	}
	g := &group{}
	defer g.stop()
	g.add(s.startShapeHandler(ctx))
	if g.err != nil {
		return nil, g.err
	}
	routes := []route{
		routeThrough("", g.add(s.startFwatchdogProxy(ctx, quotas[0]))),
		routeThrough("", g.add(s.startNginxProxy(ctx, quotas[1]))),
		routeThrough("", g.add(s.startHAProxy(ctx, quotas[2]))),
	}
	if g.err != nil {
		return nil, g.err
	}
	rows := shapeTable(routes)
	for _, sh := range s.shapes.selected() {
		bound := sh.bound()
		if cpu > 0 {
			bound = 0
		}
		c, err := sh.compare(ctx, s, routes, bound)
		if err != nil {
			return nil, err
		}
		rows, rates = append(rows, c.row(sh)), append(rates, c.rates())
	}
	r.addTable(rows)
	return rates, nil
}

func proxyShapes(ctx context.Context, s settings, r *report) error {
	rates, err := compareProxies(ctx, s, r, 0)
	if err == nil {
		requireShapes(r, s.shapes.selected(), rates)
	}
	return err
}

func requireShapes(r *report, measured []shape, rates [][]float64) {
	var medians []float64
	for i, sh := range measured {
		r.atLeast(sh.name+": requests/s ÷ the better peer's", rates[i], sh.bound())
		medians = append(medians, median(rates[i]))
	}
	mean, _, _ := geometricMean(medians)
	if len(measured) < len(shapes) {
		r.note("geometric mean of these shapes", fmt.Sprintf("%.3f", mean))
		return
	}
	r.addRequirement("geometric mean of all shapes", fmt.Sprintf("≥ %.2f", minMeanOfShapes), fmt.Sprintf("%.3f", mean), mean >= minMeanOfShapes)
}

// proxyQuota measures the proxies as in a pod with a CPU limit. The handler and wrk have no quota.
func proxyQuota(ctx context.Context, s settings, r *report) error {
	if len(s.shapes) == 0 {
		s.shapes = quotaShapes
	}
	_, err := compareProxies(ctx, s, r, quotaCPU)
	if errors.Is(err, cgroup.ErrUnavailable) {
		r.skip(err)
		return nil
	}
	return err
}

const (
	chainFunction = "shapes"
	chainPrefix   = "/function/" + chainFunction
)

// chain compares client → weir → fwatchdog → handler with two nginx in a row. In both, only the second
// proxy has an access log. Shapes without a bound get a third of the rounds, unless -shapes names them.
func chain(ctx context.Context, s settings, r *report) error {
	g := &group{}
	defer g.stop()
	g.add(s.startShapeHandler(ctx))
	if g.err != nil {
		return g.err
	}
	watchdog, nginx := g.add(s.startFwatchdogProxy(ctx, nil)), g.add(s.startNginxProxy(ctx, nil))
	routes := []route{
		routeThrough(chainPrefix, g.add(s.startWeir(ctx, fmt.Sprintf("functions:\n  %s: {url: http://%s}\n", chainFunction, fwatchdogAddr))), watchdog),
		routeThrough(chainPrefix, g.add(s.startNginxGateway(ctx)), nginx),
	}
	if g.err != nil {
		return g.err
	}
	routes[0].name = "weir with fwatchdog"
	rows := shapeTable(routes)
	for _, sh := range s.shapes.selected() {
		s, bound := s, 0.0
		if slices.Contains(chainShapes, sh.name) {
			bound = minChain
		} else if len(s.shapes) == 0 {
			s.rounds = (s.rounds + 2) / 3
		}
		c, err := sh.compare(ctx, s, routes, bound)
		if err != nil {
			return err
		}
		rows = append(rows, c.row(sh))
		if bound > 0 {
			r.atLeast(sh.name+": requests/s ÷ those of two nginx", c.rates(), bound)
		}
	}
	r.addTable(rows)
	return nil
}
