// Command bench compares fwatchdog and weir with the programs that they replace, and
// checks whether the results meet requirements. Absolute numbers depend on the machine.
// Therefore, each round measures all systems one after the other, and most requirements
// apply to the median of the ratios within the rounds.
//
//	go run ./bench                                    compare with simple net/http programs
//	go run ./bench -of-watchdog path/to/of-watchdog   also compare with of-watchdog
//	go run ./bench -only sleep                        measure only handler_idle_timeout
//	go run ./bench -only gateway                      measure only weir
//	go run ./bench -only async                        measure only weir's async calls
//	go run ./bench -only sidecar                      measure only fwatchdog observe
//	go run ./bench -sweep docs/backpressure           measure the data of docs/BACKPRESSURE.md
//
// It prints Markdown tables, and exits with 1 if a requirement is not met. The flag -h lists
// all flags.
//
// # Method
//
// The first line of the output shows the load of the machine before the measurement. If it is
// above the number of processors, the rates depend on the scheduler, and only CPU times and
// memory are meaningful.
//
//   - The load generator and the handler behind the proxies are single threads with epoll, so
//     that the measured programs get most of the CPU time. The rows "direct" have no proxy.
//   - In each round, every system is measured for half a second. The tables show the median,
//     and the quartiles in parentheses.
//   - CPU is the time that the kernel measured for a process without its children, divided by
//     the number of responses. It varies less than the other values.
//   - fwatchdog and weir are built like their images. Logs go to a pipe that is read, as in a
//     container, or to /dev/null with -quiet.
//   - nginx (Debian's package nginx-light) has its access log and status on. ReverseProxy has a
//     transport that reuses connections, and no log, metrics, limits or timeouts. With lookup, it
//     also gets /system/function/NAME on a reused connection for each request, and decodes the JSON.
//   - The functions of the gateway cases are url: entries of a stack file, so that only the
//     handler is behind weir. Those of the async cases are real fwatchdogs.
//   - The sidecar cases run in two network namespaces of their own, and need ip and nsenter. They are
//     skipped without root or user namespaces. No other observer may run on the machine.
//   - of-watchdog always uses port 8081 for its metrics, so that port must be free.
//
// The function of each case describes its load.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// cases are the measurements.
var cases = []struct {
	name string
	run  func(context.Context, settings, *report) error
}{
	{"http throughput", httpThroughput},
	{"http latency", httpLatency},
	{"rejection", rejection},
	{"overload", func(ctx context.Context, s settings, r *report) error { return overload(ctx, s, r, 5*time.Millisecond) }},
	{"overload of a slower handler", func(ctx context.Context, s settings, r *report) error { return overload(ctx, s, r, slowerWork) }},
	{"guard", guardReaction},
	{"auto limit", autoLimit},
	{"fork streaming", func(ctx context.Context, s settings, r *report) error { return fork(ctx, s, r, "streaming") }},
	{"fork serializing", func(ctx context.Context, s settings, r *report) error { return fork(ctx, s, r, "serializing") }},
	{"fork classic", func(ctx context.Context, s settings, r *report) error { return fork(ctx, s, r, "classic") }},
	{"large bodies", largeBodies},
	{"size", size},
	{"sleep wake-up", sleepWakeUp},
	{"sleep memory", sleepMemory},
	{"gateway throughput", gatewayThroughput},
	{"gateway latency", gatewayLatency},
	{"gateway waiting requests", gatewayWaiting},
	{"gateway wake-up", gatewayWakeUp},
	{"async enqueue", asyncEnqueue},
	{"async enqueue, synced to disk", asyncSynced},
	{"async processing", asyncProcessing},
	{"async long queue", asyncLongQueue},
	{"sidecar idle", inPod("idle")},
	{"sidecar open connections", inPod("connections")},
	{"sidecar throughput", inPod("throughput")},
}

// Prefixes of the cases that need weir.
const (
	gatewayCases = "gateway "
	asyncCases   = "async "
)

// settings are the command line flags.
type settings struct {
	fwatchdog, weir             string
	ofWatchdog, classicWatchdog string
	only                        string
	sweepTo                     string
	time                        time.Duration
	rounds, queued              int
	quiet                       bool

	self string // path of this program, which is also the helper servers; see roles.go
	dir  string // a temporary directory
}

var errNotMet = errors.New("a requirement is not met")

func main() {
	if len(os.Args) > 3 && os.Args[1] == "role" {
		if err := roles[os.Args[2]](os.Args[3], os.Args[4:]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	var s settings
	flag.StringVar(&s.fwatchdog, "fwatchdog", "", "the fwatchdog to measure; built from source if empty")
	flag.StringVar(&s.weir, "weir", "", "the weir to measure; built from source if empty")
	flag.StringVar(&s.ofWatchdog, "of-watchdog", os.Getenv("OF_WATCHDOG"), "path of the of-watchdog to compare with ($OF_WATCHDOG)")
	flag.StringVar(&s.classicWatchdog, "classic-watchdog", os.Getenv("CLASSIC_WATCHDOG"), "path of the classic-watchdog to compare with ($CLASSIC_WATCHDOG)")
	flag.StringVar(&s.only, "only", "", "run only the cases whose name contains this")
	flag.DurationVar(&s.time, "time", 500*time.Millisecond, "duration of a measurement")
	flag.IntVar(&s.rounds, "rounds", 11, "measurements of each system in a case")
	flag.IntVar(&s.queued, "queued", queuedCalls, "number of calls in the case \"async long queue\"")
	flag.BoolVar(&s.quiet, "quiet", false, "send the logs of the watchdogs to /dev/null instead of a pipe")
	flag.StringVar(&s.sweepTo, "sweep", "", "only measure the data of docs/BACKPRESSURE.md, and write it to this directory")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := s.run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func (s settings) run(ctx context.Context) error {
	var err error
	if s.self, err = os.Executable(); err != nil {
		return err
	}
	if s.dir, err = os.MkdirTemp("", "bench"); err != nil {
		return err
	}
	defer os.RemoveAll(s.dir)
	if err := s.build(ctx); err != nil {
		return err
	}
	if s.sweepTo != "" {
		return s.sweep(ctx, s.sweepTo)
	}
	r := &report{machine: machine()}
	for _, c := range cases {
		if !strings.Contains(c.name, s.only) {
			continue
		}
		fmt.Fprintln(os.Stderr, "bench:", c.name)
		r.begin(c.name)
		if err := c.run(ctx, s, r); err != nil {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			fmt.Fprintln(os.Stderr, err)
			r.failure(err)
		}
	}
	r.print(os.Stdout)
	if r.notMet {
		return errNotMet
	}
	return nil
}

// machine describes the machine and its load before the measurement. If the load is
// higher than the number of processors, the rates depend on the scheduler.
func machine() string {
	var name unix.Utsname
	_ = unix.Uname(&name)
	load, _ := os.ReadFile("/proc/loadavg")
	before, _, _ := strings.Cut(string(load), " ")
	release, _, _ := strings.Cut(unix.ByteSliceToString(name.Release[:]), "-")
	return fmt.Sprintf("%d processors, %s %s, %s, load average before: %s",
		runtime.NumCPU(), unix.ByteSliceToString(name.Sysname[:]), release, runtime.Version(), before)
}

// build builds the programs whose paths are not set by flags. It uses the same build
// options as their images.
func (s *settings) build(ctx context.Context) error {
	for _, program := range []struct {
		path      *string
		name, pkg string
		needed    bool
	}{
		{&s.fwatchdog, fwatchdogName, "github.com/weir-run/weir", true},
		{&s.weir, weirName, "github.com/weir-run/weir/cmd/weir", s.sweepTo == "" && s.needsWeir()},
	} {
		if *program.path != "" || !program.needed {
			continue
		}
		*program.path = filepath.Join(s.dir, program.name)
		cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=false",
			"-ldflags", "-s -w -buildid=", "-o", *program.path, program.pkg)
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("build of %s: %w\n%s", program.name, err, out)
		}
	}
	return nil
}

func (s settings) needsWeir() bool {
	for _, c := range cases {
		if (strings.HasPrefix(c.name, gatewayCases) || strings.HasPrefix(c.name, asyncCases)) && strings.Contains(c.name, s.only) {
			return true
		}
	}
	return false
}

// role returns the command line that starts this program as one of its helper servers (see
// roles.go).
func (s settings) role(name, addr string, args ...string) []string {
	return append([]string{s.self, "role", name, addr}, args...)
}

// startRole starts this program as one of its helper servers. If name is empty, it is that of
// the role.
func (s settings) startRole(ctx context.Context, name, role string, args ...string) (*server, error) {
	addr, err := freeAddr()
	if err != nil {
		return nil, err
	}
	argv := s.role(role, addr, args...)
	return startServer(ctx, cmp.Or(name, role), addr, s.quiet, nil, argv...)
}

// watchdog starts fwatchdog or another watchdog.
func (s settings) watchdog(ctx context.Context, name, path string, env ...string) (*server, error) {
	addr, err := freeAddr()
	if err != nil {
		return nil, err
	}
	metrics, err := freeAddr()
	if err != nil {
		return nil, err
	}
	_, port, _ := strings.Cut(addr, ":")
	_, metricsPort, _ := strings.Cut(metrics, ":")
	env = append([]string{
		"port=" + port,
		"metrics_port=" + metricsPort, // of-watchdog always uses 8081
		"healthcheck_interval=1ms",
		"suppress_lock=true",
	}, env...)
	srv, err := startServer(ctx, name, addr, s.quiet, env, path)
	if err == nil {
		srv.metrics = metrics
	}
	return srv, err
}

// Names of the systems in the tables.
const (
	fwatchdogName    = "fwatchdog"
	ofWatchdogName   = "of-watchdog"
	weirName         = "weir"
	reverseProxyName = "ReverseProxy"
	directName       = "direct"
	nginxName        = "nginx"
)

// warmUpTime is the time before each measurement in which requests are sent, but not
// counted, so that pools are filled and idle processors reach their clock rate.
const warmUpTime = 100 * time.Millisecond

// measureAlternately measures all systems one after the other in each round, and returns
// the results of each system. Each round starts with another system.
func measureAlternately(ctx context.Context, s settings, systems []*server, rounds int, newGenerator func(*server) loadGenerator) (map[string][]result, error) {
	results := map[string][]result{}
	for round := range rounds {
		for i := range systems {
			system := systems[(round+i)%len(systems)]
			l := newGenerator(system)
			l.addr, l.pids = system.addr, system.pids()
			l.time, l.warmUp = s.time, warmUpTime
			result, err := l.run(ctx)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", system.name, err)
			}
			results[system.name] = append(results[system.name], result)
		}
	}
	return results, nil
}

// checkAllSucceeded returns an error unless all requests succeeded.
func checkAllSucceeded(name string, results []result) error {
	for _, x := range results {
		if x.succeeded == 0 || x.rejected+x.failed > 0 {
			return fmt.Errorf("%s: %d succeeded, %d rejected, %d failed; expected only successful responses", name, x.succeeded, x.rejected, x.failed)
		}
	}
	return nil
}
