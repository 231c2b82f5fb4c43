package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/test/support/programtest"
)

const (
	// chartMemoryMiB is the chart's memory limit.
	chartMemoryMiB = 512
	millionTimeout = 30 * time.Minute
)

// millionRecords sends records of 60 bytes through weir calls submit to a function that returns them at once.
// weir has the chart's memory. The rates are those at which the command prints results.
func millionRecords(ctx context.Context, s settings, r *report) error {
	if s.records < 10 {
		return errors.New("-records must be at least 10")
	}
	limited, err := cgroup.New(cgroup.Limits{Memory: chartMemoryMiB << 20})
	if errors.Is(err, cgroup.ErrUnavailable) {
		r.skip(err)
		return nil
	} else if err != nil {
		return err
	}
	defer limited.Close()
	s.weirPrefix = limited.Argv()
	function := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		body, _ := io.ReadAll(req.Body)
		_, _ = w.Write(body)
	}))
	defer function.Close()
	weir, err := s.startDatasetWeir(ctx, function.URL)
	if err != nil {
		return err
	}
	defer weir.stop()
	run := longRun{records: s.records, rows: [][]string{{"results", "results/s", "weir's CPU per result, µs", "resident MiB"}}}
	err = run.measure(ctx, s, weir)
	r.addTable(run.rows)
	if err != nil {
		return err
	}
	first := run.rates[0]
	r.atLeast("rate of the last tenth, relative to the first", []float64{run.rates[9] / first}, 0.7)
	r.atLeast("rate of the slowest minute, relative to the first tenth", []float64{slowestRate(run.arrivals, time.Minute) / first}, 0.5)
	return nil
}

// longRun has the measurements of one weir calls submit.
type longRun struct {
	records  int
	arrivals []time.Duration // of each result, since the start
	// rates and rows have an entry for each tenth of the results.
	rates []float64
	rows  [][]string
}

func (l *longRun) measure(ctx context.Context, s settings, weir *server) error {
	ctx, cancel := context.WithTimeout(ctx, millionTimeout)
	defer cancel()
	go func() { <-weir.ended; cancel() }() // the command would wait for a restart
	var input, log bytes.Buffer
	for i := range l.records {
		fmt.Fprintf(&input, "{\"id\":\"%051d\"}\n", i)
	}
	cmd := s.submitCommand(ctx, weir)
	cmd.Stdin, cmd.Stderr = &input, &log
	results, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	err = l.follow(results, weir)
	if err != nil {
		cancel()
	}
	if err := errors.Join(err, cmd.Wait()); err != nil || len(l.arrivals) != l.records {
		weir.stop()
		return errors.Join(err, fmt.Errorf("%d of %d results (weir: %v): %s", len(l.arrivals), l.records, weir.cmd.ProcessState, programtest.Clip(log.String())))
	}
	return nil
}

func (l *longRun) follow(results io.Reader, weir *server) error {
	began, tenth, lines := time.Now(), l.records/10, bufio.NewScanner(results)
	var lastTime, lastCPU time.Duration
	for lines.Scan() {
		now := time.Since(began)
		l.arrivals = append(l.arrivals, now)
		if len(l.arrivals)%tenth != 0 {
			continue
		}
		cpu, cpuErr := processCPU(weir.pid())
		resident, err := weir.memory("VmRSS")
		if err := errors.Join(cpuErr, err); err != nil {
			return err
		}
		rate := float64(tenth) / (now - lastTime).Seconds()
		l.rates = append(l.rates, rate)
		l.rows = append(l.rows, []string{strconv.Itoa(len(l.arrivals)), fmt.Sprintf("%.0f", rate),
			strconv.FormatInt((cpu-lastCPU).Microseconds()/int64(tenth), 10), strconv.FormatInt(resident>>20, 10)})
		lastTime, lastCPU = now, cpu
	}
	return lines.Err()
}

// slowestRate returns the arrivals per second in the period that has the fewest. It may begin at any second.
func slowestRate(arrivals []time.Duration, period time.Duration) float64 {
	end, fewest := arrivals[len(arrivals)-1], len(arrivals)
	for from := time.Duration(0); from+period <= end; from += time.Second {
		first, _ := slices.BinarySearch(arrivals, from)
		next, _ := slices.BinarySearch(arrivals, from+period)
		fewest = min(fewest, next-first)
	}
	return float64(fewest) / min(period, end).Seconds()
}
