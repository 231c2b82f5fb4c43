package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/host/proctable"
)

// The case "jobs" runs a shell script for each record, with only fprocess set. Jobs that compute are compared with GNU
// parallel, which runs one for each processor, and the others with the weir of -baseline. Memory is the peak of the
// anonymous memory of all processes below weir or parallel, so it includes fwatchdog.

type jobLoad struct {
	name, script string
	records      int
	computes     bool
	hasBound     bool
}

const xzJob = "seq 200000 | xz -T1 >/dev/null"

func jobLoads() []jobLoad {
	n := 8 * runtime.NumCPU()
	return []jobLoad{
		{"xz", xzJob, n, true, true},
		{"ImageMagick", "convert logo: -resize 250% -blur 0x5 null:", n, true, true},
		{"ffmpeg", "ffmpeg -nostdin -v error -f lavfi -i testsrc2=s=640x360:d=3 -c:v libx264 -f null -", n, true, true},
		{"wait for 3 s", "exec sleep 3", 1000, false, true},
		{"no time", "", 10_000, false, true},
		{"wait for 2 s, then xz", "sleep 2; " + xzJob, n, true, false},
	}
}

// jobRun has times in seconds.
type jobRun struct{ first, all, mebibytes, starts float64 }

func jobs(ctx context.Context, s settings, r *report) error {
	baseline := s
	baseline.weir, baseline.fwatchdog = filepath.Join(s.baseline, "weir"), filepath.Join(s.baseline, "fwatchdog")
	rows := [][]string{{"jobs", "records", "runner", "first result, s", "all results, s", "MiB", "starts"}}
	for _, load := range jobLoads() {
		if !s.rows.MatchString(load.name) {
			continue
		}
		other, runOther := "GNU parallel", s.runJobsInParallel
		if !load.computes {
			other, runOther = "baseline", baseline.runJobsInWeir
			if s.baseline == "" {
				r.skip(fmt.Errorf("the jobs %q need -baseline", load.name))
				continue
			}
		}
		var first, all, memory, starts []float64
		for range s.rounds {
			theirs, theirErr := runOther(ctx, load)
			ours, err := s.runJobsInWeir(ctx, load)
			if err := errors.Join(theirErr, err); err != nil {
				return err
			}
			rows = append(rows, theirs.row(load, other), ours.row(load, weirName))
			first, all = append(first, ours.first/theirs.first), append(all, ours.all/theirs.all)
			memory, starts = append(memory, ours.mebibytes/theirs.mebibytes), append(starts, ours.starts/float64(load.records))
		}
		if load.hasBound {
			r.atMost(load.name+": time, relative to "+other, all, 1.1)
			r.atMost(load.name+": starts of a record", []float64{slices.Max(starts)}, 1)
		}
		if load.hasBound && load.computes {
			r.atMost(load.name+": first result, relative to "+other, first, 3)
			r.atMost(load.name+": memory, relative to "+other, memory, 3)
		}
	}
	r.addTable(rows)
	return nil
}

func (j jobRun) row(load jobLoad, runner string) []string {
	return []string{load.name, strconv.Itoa(load.records), runner, formatFigure(j.first), formatFigure(j.all), fmt.Sprintf("%.0f", j.mebibytes), fmt.Sprint(j.starts)}
}

func (s settings) jobScript() string { return filepath.Join(s.dir, "job.sh") }

func (s settings) runJobsInParallel(ctx context.Context, load jobLoad) (jobRun, error) {
	cmd := exec.CommandContext(ctx, "parallel", "-j", strconv.Itoa(runtime.NumCPU()), "sh "+s.jobScript()+" && echo")
	return s.measureJobs(ctx, load, cmd, func() int { return cmd.Process.Pid })
}

func (s settings) runJobsInWeir(ctx context.Context, load jobLoad) (jobRun, error) {
	async, err := s.newAsyncWeir("functions:\n  records:\n    fprocess: sh "+s.jobScript()+"\n", "WEIR_DRAIN_INTERVAL=0")
	if err != nil {
		return jobRun{}, err
	}
	weir, err := async.start(ctx)
	if err != nil {
		return jobRun{}, err
	}
	defer weir.stop()
	return s.measureJobs(ctx, load, s.submitCommand(ctx, weir), weir.pid)
}

// measureJobs runs a command that reads the records, and prints a line for each result. The jobs descend from the process runner.
func (s settings) measureJobs(ctx context.Context, load jobLoad, cmd *exec.Cmd, runner func() int) (j jobRun, err error) {
	ledger := filepath.Join(s.dir, "starts")
	if err := errors.Join(os.WriteFile(ledger, nil, 0o600), os.WriteFile(s.jobScript(), []byte("echo >>"+ledger+"\n"+load.script), 0o600)); err != nil {
		return j, err
	}
	var log strings.Builder
	cmd.Stdin, cmd.Stderr = strings.NewReader(strings.Repeat("record\n", load.records)), &log
	out, err := cmd.StdoutPipe()
	if err != nil {
		return j, err
	}
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return j, err
	}
	ctx, stopSampling := context.WithCancel(ctx)
	var sampling sync.WaitGroup
	sampling.Go(func() {
		for load.computes && wait.Sleep(ctx, 200*time.Millisecond) == nil {
			below := slices.DeleteFunc(proctable.Tree(runner()), func(p proctable.Process) bool { return p.PID == runner() })
			j.mebibytes = max(j.mebibytes, float64(proctable.TotalMemoryBytes(below))/(1<<20))
		}
	})
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if j.first == 0 {
			j.first = time.Since(began).Seconds()
		}
	}
	err = cmd.Wait()
	j.all = time.Since(began).Seconds()
	stopSampling()
	sampling.Wait()
	if err != nil {
		return j, fmt.Errorf("%s: %w: %s", cmd, err, &log)
	}
	starts, err := os.ReadFile(ledger)
	j.starts = float64(len(starts))
	return j, err
}
