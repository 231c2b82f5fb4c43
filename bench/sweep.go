package main

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/internal/base/contract"
)

// The sweep measures goodput, latency and rejections for each kind of limit, with an
// open load of 0.1 to 10 times the capacity of a handler. docs/internals/performance.md shows the
// results.

const (
	sweepSlots   = 8                     // requests that the handler processes at the same time
	sweepWork    = 20 * time.Millisecond // duration of a request
	sweepRequest = 1 << 20               // memory of a request
	sweepMemory  = 1 << 30               // memory limit of the watchdog and its handler
	// sweepCapacity is in requests per second.
	sweepCapacity = float64(sweepSlots) * float64(time.Second) / float64(sweepWork)

	sweepGood    = time.Second     // maximum latency of a good response
	sweepTimeout = 2 * time.Second // after which clients disconnect
	// sweepConns is enough for the highest load, even if no request is rejected.
	sweepConns = 9000

	// sweepTime is the counted time per load, after sweepWarmUp. max_inflight=auto needs
	// more time to adapt to a new load.
	sweepTime       = 5 * time.Second
	sweepWarmUp     = 2 * time.Second
	sweepWarmUpAuto = 10 * time.Second
)

// sweepLoads are multiples of the capacity.
var sweepLoads = []float64{0.1, 0.3, 0.6, 0.8, 1, 1.25, 1.5, 2, 3, 5, 10}

// sweepSystem is a fwatchdog with some settings.
type sweepSystem struct {
	name   string
	env    []string
	warmUp time.Duration
	loads  []float64 // nil: sweepLoads
}

// sweepSystems are in the order of the legend. The last one is only in the table: it shows
// what happens without the memory guard.
var sweepSystems = []sweepSystem{
	{"no limit", nil, sweepWarmUp, nil},
	{"max_inflight=8", []string{"max_inflight=8"}, sweepWarmUp, nil},
	{"max_inflight=8, max_queue=16", []string{"max_inflight=8", "max_queue=16", "queue_timeout=1s"}, sweepWarmUp, nil},
	{"max_inflight=auto:200", []string{"max_inflight=auto:200"}, sweepWarmUpAuto, nil},
	{"no limit, max_memory=off", []string{"max_memory=off"}, sweepWarmUp, []float64{5, 10}},
}

// sweepFile is the name of the result in the directory of -sweep.
const sweepFile = "sweep.csv"

// sweepColumns are the columns of sweepFile. Counts are per second, and latencies are in
// milliseconds. Accepted requests are good, late or timed out; the latency of those that
// timed out is 2 s. limit is the max_inflight at the end (0: no limit), memory the peak
// usage in MiB, kills the number of OOM kills, and lag the delay of the generator.
var sweepColumns = []string{
	"system", "load", "offered", "good", "late", "timed out", "failed", "unsent",
	"rejected inflight", "rejected queue", "rejected memory", "rejected otherwise",
	"good p50", "good p99", "accepted p50", "accepted p99", "rejection p50", "rejection p99",
	"limit", "memory", "kills", "lag p99",
}

// sweep measures all systems at all loads and writes sweepFile. It takes about 8 minutes.
// Run as root, it uses real memory cgroups.
func (s settings) sweep(ctx context.Context, dir string) error {
	sweepers := make([]*sweeper, len(sweepSystems))
	for i, system := range sweepSystems {
		sweepers[i] = &sweeper{settings: s, system: system}
		defer sweepers[i].stop()
		if err := sweepers[i].prepare(); err != nil {
			return fmt.Errorf("%s: %w", system.name, err)
		}
	}
	rows := make([][][]string, len(sweepers))
	began := machine()
	// All systems are measured with one load before the next load, so that other programs
	// on the machine affect all systems equally.
	for _, load := range sweepLoads {
		for i, sw := range sweepers {
			if !sw.measures(load) {
				continue
			}
			row, err := sw.measure(ctx, load)
			if err != nil {
				return fmt.Errorf("%s at %g: %w", sw.system.name, load, err)
			}
			fmt.Fprintln(os.Stderr, "bench:", strings.Join(row, " | "))
			rows[i] = append(rows[i], row)
		}
	}
	return writeSweep(filepath.Join(dir, sweepFile), began, rows)
}

func writeSweep(path, machine string, systems [][][]string) (err error) {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	container := fmt.Sprintf("a memory cgroup of %d MiB", sweepMemory>>20)
	if os.Geteuid() != 0 {
		container = "no memory cgroup (not root)"
	}
	if _, err := fmt.Fprintf(f, "# %s\n# handler: %d slots of %v, %d MiB per request, %s; good responses take at most %v, clients disconnect after %v\n",
		machine, sweepSlots, sweepWork, sweepRequest>>20, container, sweepGood, sweepTimeout); err != nil {
		return err
	}
	w := csv.NewWriter(f)
	if err := w.Write(sweepColumns); err != nil {
		return err
	}
	for _, rows := range systems {
		if err := w.WriteAll(rows); err != nil {
			return err
		}
	}
	return nil
}

// sweeper measures one system.
type sweeper struct {
	settings
	system sweepSystem
	cgroup *cgroup.Group // nil unless run as root
	server *server
}

func (sw *sweeper) prepare() error {
	var err error
	sw.cgroup, err = cgroup.New(cgroup.Limits{Memory: sweepMemory})
	if errors.Is(err, cgroup.ErrUnavailable) {
		fmt.Fprintln(os.Stderr, "bench: no memory cgroup:", err)
		return nil
	}
	return err
}

func (sw *sweeper) measures(load float64) bool {
	// The system with its own loads is only useful with a memory limit.
	return sw.system.loads == nil || sw.cgroup != nil && slices.Contains(sw.system.loads, load)
}

func (sw *sweeper) stop() {
	if sw.server != nil {
		sw.server.stop()
	}
	if sw.cgroup != nil {
		if err := sw.cgroup.Close(); err != nil {
			fmt.Fprintln(os.Stderr, "bench:", err)
		}
	}
}

// start starts the watchdog, unless it still runs from the previous load.
func (sw *sweeper) start(ctx context.Context) error {
	if sw.server != nil {
		if resp, err := get(sw.server.addr, contract.HealthPath); err == nil && resp.status == http.StatusOK {
			return nil
		}
		sw.server.stop()
	}
	addr, err := freeAddr()
	if err != nil {
		return err
	}
	handler := sw.role("slots", addr, strconv.Itoa(sweepSlots), sweepWork.String(), strconv.Itoa(sweepRequest))
	env := append([]string{"mode=http", "fprocess=" + strings.Join(handler, " "), "http_upstream_url=http://" + addr}, sw.system.env...)
	argv := []string{sw.fwatchdog}
	if sw.cgroup != nil {
		argv = sw.cgroup.Argv(argv...)
	}
	sw.server, err = sw.watchdogBy(ctx, sw.system.name, argv, env...)
	return err
}

// maxLag is the maximum p99 of the generator's delay. If it is higher, other programs used
// the processors, and the measurement is repeated once.
const maxLag = 10 * time.Millisecond

// measure measures one load and returns its row.
func (sw *sweeper) measure(ctx context.Context, load float64) ([]string, error) {
	row, lag, err := sw.measureOnce(ctx, load)
	if err != nil || lag <= maxLag {
		return row, err
	}
	again, secondLag, err := sw.measureOnce(ctx, load)
	if secondLag > maxLag {
		fmt.Fprintf(os.Stderr, "bench: the machine is busy: requests were up to %v and %v late\n", lag, secondLag)
	}
	if err != nil || secondLag > lag {
		return row, err
	}
	return again, nil
}

func (sw *sweeper) measureOnce(ctx context.Context, load float64) (row []string, lag time.Duration, err error) {
	if err := sw.start(ctx); err != nil {
		return nil, 0, err
	}
	kills, err := sw.kills()
	if err != nil {
		return nil, 0, err
	}
	peakMemory := sw.watchMemory()
	result, err := loadGenerator{
		addr: sw.server.addr, request: request("GET", "/work", ""), rate: load * sweepCapacity,
		warmUp: sw.system.warmUp, time: sweepTime, maxGoodLatency: sweepGood, timeout: sweepTimeout, conns: sweepConns,
	}.run(ctx)
	memory := peakMemory()
	if err != nil {
		return nil, 0, err
	}
	after, err := sw.kills()
	if err != nil {
		return nil, 0, err
	}
	lag = time.Duration(millis(result.lags, 0.99) * float64(time.Millisecond))
	return sweepRow(sw.system.name, load, result, sw.limit(), memory, after-kills), lag, nil
}

func sweepRow(name string, load float64, x result, limit, memory int64, kills int) []string {
	n := func(v float64, decimals int) string { return strconv.FormatFloat(v, 'f', decimals, 64) }
	rate := func(count int) string { return n(x.perSecond(count), 1) }
	named := x.reasons[contract.RejectInflight] + x.reasons[contract.RejectQueue] + x.reasons["memory"]
	return []string{
		name, n(load, 2), rate(x.due), rate(x.succeeded), rate(x.late), rate(x.timedOut), rate(x.failed), rate(x.unsent),
		rate(x.reasons[contract.RejectInflight]), rate(x.reasons[contract.RejectQueue]), rate(x.reasons["memory"]),
		rate(x.rejected - named),
		n(millis(x.latencies, 0.5), 1), n(millis(x.latencies, 0.99), 1), n(millis(x.accepted, 0.5), 1), n(millis(x.accepted, 0.99), 1),
		n(millis(x.rejections, 0.5), 3), n(millis(x.rejections, 0.99), 3),
		strconv.FormatInt(limit, 10), strconv.FormatInt(memory>>20, 10), strconv.Itoa(kills), n(millis(x.lags, 0.99), 3),
	}
}

func (sw *sweeper) kills() (int, error) {
	if sw.cgroup == nil {
		return 0, nil
	}
	return sw.cgroup.OOMKills()
}

// watchMemory starts to sample the memory usage of the cgroup. The returned function stops
// the sampling and returns the maximum in bytes.
func (sw *sweeper) watchMemory() (peak func() int64) {
	if sw.cgroup == nil {
		return func() int64 { return 0 }
	}
	const interval = 20 * time.Millisecond
	var (
		highest int64
		done    = make(chan struct{})
		ended   sync.WaitGroup
	)
	ended.Go(func() {
		for tick := time.Tick(interval); ; {
			if now, err := sw.cgroup.Memory(); err == nil {
				highest = max(highest, now)
			}
			select {
			case <-done:
				return
			case <-tick:
			}
		}
	})
	return func() int64 {
		close(done)
		ended.Wait()
		return highest
	}
}

// limit returns the current max_inflight, 0 if there is none or it cannot be read.
func (sw *sweeper) limit() int64 {
	limit, _ := sw.server.metric(contract.MetricMaxInflight)
	return int64(limit)
}
