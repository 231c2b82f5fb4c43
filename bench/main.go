// Command bench compares fwatchdog and weir with the programs that they replace, and
// checks whether the results meet requirements. Absolute numbers depend on the machine.
// Therefore, each round measures all systems one after the other, and most requirements
// apply to the median of the ratios within the rounds.
//
//	go run ./bench                                    measure everything
//	go run ./bench -of-watchdog path/to/of-watchdog   also compare with of-watchdog
//	go run ./bench -only shapes                       compare fwatchdog with nginx and HAProxy
//	go run ./bench -only quota                        the same with half a processor each
//	go run ./bench -only chain                        compare weir and fwatchdog with two nginx
//	go run ./bench -only shapes,chain -shapes small,post-1k -rounds 3 -fwatchdog bin/fwatchdog -weir bin/weir
//	go run ./bench -only templates -of-watchdog PATH  compare the templates with other servers, after make bench-deps
//	go run ./bench -only quiet                        compare fwatchdog with nginx when idle and at 10 requests/s
//	go run ./bench -only guards                       run real programs with and without guards, after make bench-deps
//	go run ./bench -only guards -rows '^ffmpeg.*cold' -rounds 1 -logs /tmp/logs -fwatchdog bin/fwatchdog
//	go run ./bench -only impatient                    compare the queues with that of HAProxy under lasting overload
//	go run ./bench -only batch                        measure fair_queue with a person beside a batch, and compare with HAProxy
//	go run ./bench -only sleep                        measure only handler_idle_timeout
//	go run ./bench -only hibernate                    measure only handler_sleep=hibernate, after make bench-deps
//	go run ./bench -only many                         run 100 apps in 1 GiB, after make bench-deps
//	go run ./bench -only gateway                      measure only weir
//	go run ./bench -only async                        measure only weir's async calls
//	go run ./bench -only retries                      measure async calls with a limit or an outage behind the function
//	go run ./bench -only jobs -baseline DIR           compare batch jobs with GNU parallel, and with the programs in DIR
//	go run ./bench -only million                      send a million records through a weir with 512 MiB
//	go run ./bench -only sidecar                      measure only fwatchdog observe
//	go run ./bench -sweep docs/backpressure           measure the data of docs/internals/performance.md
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
//   - The cases shapes, quota and chain run in a network namespace of their own. The load is wrk with one
//     thread, for a second in each round, and the handler is an nginx. CPU includes the workers of nginx,
//     and both proxies of a chain. Logs go to files. An error or a status other than 200 fails the case.
//   - A shape, and the case async processing, get up to four times the rounds while a bound is within the
//     confidence interval of their result.
//   - In the other cases, the load generator and the handler behind the proxies are single threads with
//     epoll, so that the measured programs get most of the CPU time. "direct" has no proxy.
//   - In the cases latency and overload, loops of the lowest priority keep the processors awake; see awake.
//   - In each round, every system is measured for half a second. The tables show the median,
//     and the quartiles in parentheses.
//   - CPU is the time that the kernel measured for a process without its children, divided by
//     the number of responses. It varies less than the other values.
//   - fwatchdog and weir are built like their images. Logs go to a pipe that is read, as in a
//     container, or to /dev/null with -quiet.
//   - ReverseProxy has a transport that reuses connections, and no log, metrics, limits or timeouts. With
//     lookup, it also gets /system/function/NAME on a reused connection for each request, and decodes the JSON.
//   - The functions of the gateway cases are url: entries of a stack file, so that only the
//     handler is behind weir. Those of the async cases are real fwatchdogs.
//   - The sidecar cases run in two network namespaces of their own. No other observer may run on the
//     machine.
//   - Network namespaces need root or user namespaces. The cases guard reaction, guards, many, million, quota and quiet pod are skipped without root.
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
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// benchCase is a section of the measurements.
type benchCase struct {
	name string
	// rounds applies without the flag -rounds. It is lower where a result has no bound or is far from it,
	// and 0 where the case has a fixed length.
	rounds int
	// needs lists programs. A case that needs ip runs in a network namespace of its own.
	needs string
	run   func(context.Context, settings, *report) error
}

var cases = []benchCase{
	{"shapes", 9, "ip wrk nginx haproxy", proxyShapes},
	{"quota", 3, "ip wrk nginx haproxy", proxyQuota},
	{"chain", 9, "ip wrk nginx weir", chain},
	{"templates", 5, "ip wrk node uvicorn weir", templates},
	{"quiet pod", 5, "ip nginx", quietPod},
	{"http throughput", 3, "", httpThroughput},
	{"http latency", 3, "", awake(httpLatency)},
	{"rejection", 5, "", rejection},
	{"overload", 11, "", awake(func(ctx context.Context, s settings, r *report) error { return overload(ctx, s, r, 5*time.Millisecond) })},
	{"overload of a slower handler", 11, "", awake(func(ctx context.Context, s settings, r *report) error { return overload(ctx, s, r, slowerWork) })},
	{"overload with impatient clients", 0, "ip haproxy weir", impatientClients},
	{"a person beside a batch", 0, "ip haproxy weir", personBesideBatch},
	{"guard reaction", 0, "", guardReaction},
	{"guards", 0, "convert ffmpeg gunicorn java javac node", guards},
	{"auto limit", 0, "", autoLimit},
	{"fork streaming", 11, "", func(ctx context.Context, s settings, r *report) error { return fork(ctx, s, r, "streaming") }},
	{"fork serializing", 11, "", func(ctx context.Context, s settings, r *report) error { return fork(ctx, s, r, "serializing") }},
	{"fork classic", 11, "", func(ctx context.Context, s settings, r *report) error { return fork(ctx, s, r, "classic") }},
	{"large bodies", 0, "", largeBodies},
	{"size", 0, "", size},
	{"sleep wake-up", 5, "", sleepWakeUp},
	{"sleep memory", 0, "", sleepMemory},
	{"hibernate programs", 5, "django-admin fincore java node", hibernatePrograms},
	{"hibernate overhead", 5, "fincore", hibernateOverhead},
	{"many apps", 0, "django-admin java javac node weir", manyApps},
	{"many sleepers", 0, "weir", manySleepers},
	{"gateway throughput", 3, "weir", gatewayThroughput},
	{"gateway latency", 3, "weir", awake(gatewayLatency)},
	{"gateway waiting requests", 0, "weir", gatewayWaiting},
	{"gateway wake-up", 0, "weir", gatewayWakeUp},
	{"async enqueue", 5, "weir", asyncEnqueue},
	{"async enqueue, not synced", 5, "weir", asyncUnsynced},
	{"async processing", 3, "weir", asyncProcessing},
	{"async long queue", 0, "weir", asyncLongQueue},
	{"async retries", 0, "weir", asyncRetries},
	{"async dataset", 0, "weir", asyncDataset},
	{"jobs", 1, "convert ffmpeg parallel weir xz", jobs},
	{"a million records", 0, "weir", millionRecords},
	{"sidecar idle", 5, "ip nsenter", inPod(sidecarIdle)},
	{"sidecar open connections", 5, "ip nsenter", inPod(sidecarConnections)},
	{"sidecar throughput", 6, "ip nsenter", inPod(sidecarThroughput)},
}

// selectCases returns the cases whose name contains one of the comma-separated words, and the programs
// that they need.
func selectCases(only string) (selected []benchCase, needs []string, err error) {
	words := strings.Split(only, ",")
	for _, word := range words {
		if !slices.ContainsFunc(cases, func(c benchCase) bool { return strings.Contains(c.name, word) }) {
			return nil, nil, fmt.Errorf("no case has %q in its name; bench/main.go lists them", word)
		}
	}
	for _, c := range cases {
		if slices.ContainsFunc(words, func(word string) bool { return strings.Contains(c.name, word) }) {
			selected, needs = append(selected, c), append(needs, strings.Fields(c.needs)...)
		}
	}
	slices.Sort(needs)
	return selected, slices.Compact(needs), nil
}

func (c benchCase) measure(ctx context.Context, s settings, r *report) error {
	s.rounds = cmp.Or(s.rounds, c.rounds)
	if slices.Contains(strings.Fields(c.needs), "ip") {
		return c.runInNamespace(ctx, s, r)
	}
	return c.run(ctx, s, r)
}

// settings are the command line flags.
type settings struct {
	fwatchdog, weir             string
	ofWatchdog, classicWatchdog string
	baseline                    string
	only                        string
	shapes                      shapeList
	rows                        regexp.Regexp
	logs                        string
	sweepTo                     string
	time                        time.Duration
	rounds, queued, records     int
	quiet                       bool

	self string // path of this program, which is also the helper servers; see roles.go
	dir  string // a temporary directory
	// weirPrefix is a command that runs weir, for example in a cgroup. It may be empty.
	weirPrefix []string
}

var (
	errNotMet     = errors.New("a requirement is not met")
	errNoPrograms = errors.New("the programs are not installed: run make bench-deps, and then bench, in the root of the repository")
)

func main() {
	if len(os.Args) > 3 && os.Args[1] == "role" {
		if err := roles[os.Args[2]](os.Args[3], os.Args[4:]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	s := parseFlags(os.Args[1:])
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := s.run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func parseFlags(args []string) (s settings) {
	flag.StringVar(&s.fwatchdog, "fwatchdog", "", "the fwatchdog to measure; built from source if empty")
	flag.StringVar(&s.weir, "weir", "", "the weir to measure; built from source if empty")
	flag.StringVar(&s.ofWatchdog, "of-watchdog", os.Getenv("OF_WATCHDOG"), "path of the of-watchdog to compare with ($OF_WATCHDOG)")
	flag.StringVar(&s.classicWatchdog, "classic-watchdog", os.Getenv("CLASSIC_WATCHDOG"), "path of the classic-watchdog to compare with ($CLASSIC_WATCHDOG)")
	flag.StringVar(&s.baseline, "baseline", "", "a `directory` with the weir and fwatchdog to compare with in the case jobs")
	flag.StringVar(&s.only, "only", "", "run only the cases whose name contains one of these comma-separated words")
	flag.Var(&s.shapes, "shapes", "measure only these comma-separated `shapes` in the cases shapes, quota and chain")
	flag.TextVar(&s.rows, "rows", regexp.MustCompile(""), "measure only the rows of the cases guards and jobs that match this `regexp`")
	flag.StringVar(&s.logs, "logs", "", "keep fwatchdog's log of each run of the case guards, and weir's log of a failed run of many, in this `directory`")
	flag.DurationVar(&s.time, "time", 500*time.Millisecond, "duration of a measurement; wrk rounds it up to seconds")
	flag.IntVar(&s.rounds, "rounds", 0, "measurements of each system in a case; by default 3 to 11, depending on the case")
	flag.IntVar(&s.queued, "queued", queuedCalls, "number of calls in the case \"async long queue\"")
	flag.IntVar(&s.records, "records", 1_000_000, "number of records in the case \"a million records\"")
	flag.BoolVar(&s.quiet, "quiet", false, "send the logs of the watchdogs to /dev/null instead of a pipe")
	flag.StringVar(&s.sweepTo, "sweep", "", "only measure the data of docs/internals/performance.md, and write it to this directory")
	_ = flag.CommandLine.Parse(args) // exits on errors
	return s
}

func (s settings) run(ctx context.Context) error {
	began := time.Now()
	if s.rounds < 0 || s.time <= 0 {
		return errors.New("-rounds and -time must be positive")
	}
	selected, needs, err := selectCases(s.only)
	if err != nil {
		return err
	}
	if s.sweepTo != "" {
		needs = nil
	}
	// Debian has nginx and haproxy in /usr/sbin, which is only in the PATH of root.
	if err := os.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin"); err != nil {
		return err
	}
	needsWeir := slices.Contains(needs, weirName)
	if err := checkInstalled(slices.DeleteFunc(needs, func(name string) bool { return name == weirName })); err != nil {
		return err
	}
	s.self, err = os.Executable()
	if err != nil {
		return err
	}
	s.dir, err = os.MkdirTemp("", "bench")
	if err != nil {
		return err
	}
	defer os.RemoveAll(s.dir)
	if err := s.build(ctx, needsWeir); err != nil {
		return err
	}
	if s.sweepTo != "" {
		return s.sweep(ctx, s.sweepTo)
	}
	r := &report{machine: machine()}
	times := [][]string{{"case", "seconds"}}
	for _, c := range selected {
		fmt.Fprintln(os.Stderr, "bench:", c.name)
		r.begin(c.name)
		caseBegan := time.Now()
		if err := c.measure(ctx, s, r); err != nil {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			fmt.Fprintln(os.Stderr, err)
			r.failure(err)
		}
		times = append(times, []string{c.name, fmt.Sprintf("%.0f", time.Since(caseBegan).Seconds())})
	}
	r.begin("time")
	r.addTable(append(times, []string{"all, with the build", fmt.Sprintf("%.0f", time.Since(began).Seconds())}))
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
func (s *settings) build(ctx context.Context, needsWeir bool) error {
	for _, program := range []struct {
		path      *string
		name, pkg string
		needed    bool
	}{
		{&s.fwatchdog, fwatchdogName, "github.com/weir-run/weir", true},
		{&s.weir, weirName, "github.com/weir-run/weir/cmd/weir", needsWeir},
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
	return s.watchdogBy(ctx, name, []string{path}, env...)
}

// watchdogBy is watchdog for a command line that starts one.
func (s settings) watchdogBy(ctx context.Context, name string, argv []string, env ...string) (*server, error) {
	srv, err := s.spawnWatchdog(ctx, name, argv, env...)
	if err != nil {
		return nil, err
	}
	return srv.await(ctx, "/", isNoServerError)
}

// spawnWatchdog is watchdogBy without the wait, and so without a request.
func (s settings) spawnWatchdog(ctx context.Context, name string, argv []string, env ...string) (*server, error) {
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
	srv, err := spawnServer(ctx, name, addr, s.quiet, env, argv...)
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

// order returns the order of n systems in a round. Each round starts with another system, and the
// direction changes every n rounds, so that no system always follows the same one.
func order(round, n int) []int {
	indexes := make([]int, n)
	for i := range indexes {
		indexes[i] = (round + i) % n
	}
	if round/n%2 == 1 {
		slices.Reverse(indexes)
	}
	return indexes
}

// measureAlternately measures all systems one after the other in each round, and returns
// the results of each system.
func measureAlternately(ctx context.Context, s settings, systems []*server, rounds int, newGenerator func(*server) loadGenerator) (map[string][]result, error) {
	results := map[string][]result{}
	for round := range rounds {
		for _, i := range order(round, len(systems)) {
			system := systems[i]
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
