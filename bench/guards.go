package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/weir-run/weir/bench/cgroup"
)

const (
	// killedRuns is the number of runs with guards of a load that is killed without them. Other loads
	// get fewRuns, on both sides.
	killedRuns = 10
	fewRuns    = 2
	// maxLostPercent applies to the requests of a load that survives without guards.
	maxLostPercent = 1
	// A first burst may take maxSlowdown times as long as without guards, plus maxDelaySeconds.
	maxSlowdown     = 1.25
	maxDelaySeconds = 1
)

// guards runs the workloads in a memory cgroup, with all guards off and with the default ones. It needs root.
func guards(ctx context.Context, s settings, r *report) error {
	trials := selectTrials(s.rows.MatchString)
	if len(trials) == 0 {
		return fmt.Errorf(`no row matches %q; a row is a name in bench/workloads.go with ", cold", ", warm" or ", scarce CPU"`, &s.rows)
	}
	var sums guardSummary
	for _, t := range trials {
		with, without, err := t.compare(ctx, s)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, cgroup.ErrUnavailable):
			r.skip(err)
			return nil
		case err != nil:
			fmt.Fprintln(os.Stderr, err)
			r.failure(fmt.Errorf("%s: %w", t.rows[0], err))
			continue
		}
		for i, name := range t.rows {
			sums.add(t.name, with[i], without[i])
			// After a kill in an earlier row, the program may be gone.
			requireGuarded(r, name, with[i], anyKill(without[:i+1]))
			if t.firstBurst {
				requireFast(r, name, with[i], without[i])
			}
		}
	}
	r.addTable(sums.rows())
	return nil
}

// requireGuarded adds the requirement for a row.
func requireGuarded(r *report, row string, with outcome, killedWithout bool) {
	kills := fmt.Sprintf("%d kills in %d runs", with.kills, with.runs)
	if killedWithout {
		// To reject everything would also prevent the kills.
		r.addRequirement(row+": killed without guards", "no OOM kill, some served",
			fmt.Sprintf("%s, %d served", kills, with.served), with.kills == 0 && with.served > 0)
		return
	}
	r.addRequirement(row+": survives without guards", fmt.Sprintf("no OOM kill, ≤ %d %% lost", maxLostPercent),
		fmt.Sprintf("%s, %.1f %% lost", kills, with.lostPercent()), with.kills == 0 && with.lostPercent() <= maxLostPercent)
}

// requireFast adds the requirement for the time of a first burst.
func requireFast(r *report, row string, with, without outcome) {
	limit := maxSlowdown*without.secondsPerRun() + maxDelaySeconds
	seconds := with.secondsPerRun()
	r.addRequirement(row+": time", fmt.Sprintf("≤ %.1f s", limit), fmt.Sprintf("%.1f s", seconds), seconds <= limit)
}

// trial is a workload that gets its traffic once for each row, after a single start.
type trial struct {
	workload
	cpu  float64 // quota in processors, or 0
	rows []string
}

// selectTrials returns the trials for the wanted rows. A warm row needs the cold one before it.
func selectTrials(wanted func(row string) bool) (trials []trial) {
	for _, w := range workloads {
		cold, warm, scarce := w.name+", cold", w.name+", warm", w.name+", scarce CPU"
		if wanted(warm) && !w.firstBurst {
			trials = append(trials, trial{w, 0, []string{cold, warm}})
		} else if wanted(cold) {
			trials = append(trials, trial{w, 0, []string{cold}})
		}
		if wanted(scarce) && !w.firstBurst {
			trials = append(trials, trial{w, w.scarceCPU, []string{scarce}})
		}
	}
	return trials
}

// compare returns the sum of all runs for each row.
func (t trial) compare(ctx context.Context, s settings) (with, without []outcome, err error) {
	s.dir, err = t.prepare(ctx, s.dir)
	if err != nil {
		return nil, nil, err
	}
	with, without = make([]outcome, len(t.rows)), make([]outcome, len(t.rows))
	runs := cmp.Or(s.rounds, fewRuns)
	for without[0].runs < min(runs, fewRuns) && without[0].kills == 0 {
		if err := t.run(ctx, s, without, "without guards", "max_memory=off", "max_pids=off", "max_fds=off", "min_disk=off"); err != nil {
			return nil, nil, err
		}
	}
	if anyKill(without) {
		runs = cmp.Or(s.rounds, killedRuns)
	}
	for range runs {
		if err := t.run(ctx, s, with, "with guards", t.limits...); err != nil {
			return nil, nil, err
		}
	}
	return with, without, nil
}

// run starts the workload with further settings, and adds the outcome of each row to sums.
func (t trial) run(ctx context.Context, s settings, sums []outcome, side string, env ...string) (err error) {
	run := fmt.Sprintf("%s, run %d", side, sums[0].runs+1)
	c, err := s.startContainer(ctx, t.workload, t.cpu, env)
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, c.close(), c.saveLog(s.logs, strings.TrimSuffix(t.rows[0], ", cold")+" "+run))
	}()
	for i, row := range t.rows {
		got, err := c.measure(ctx, t.traffic)
		if err != nil {
			return err
		}
		peak, _ := c.cgroup.Peak() // 0 if the kernel is too old
		fmt.Fprintf(os.Stderr, "bench: %s, %s: %d served, %d rejected, %d failed, %d OOM kills, %.1f s, peak %.0f of %d MiB\n",
			row, run, got.served, got.rejected, got.failed, got.kills, got.seconds, mib(peak), t.limitMiB)
		sums[i].add(got)
	}
	return nil
}

// outcome is the sum of some runs.
type outcome struct {
	runs, served, rejected, failed, kills int
	seconds                               float64
}

func (o *outcome) add(x outcome) {
	*o = outcome{o.runs + x.runs, o.served + x.served, o.rejected + x.rejected, o.failed + x.failed, o.kills + x.kills, o.seconds + x.seconds}
}

func (o outcome) lostPercent() float64 {
	return 100 * float64(o.rejected+o.failed) / float64(o.served+o.rejected+o.failed)
}

func (o outcome) secondsPerRun() float64 { return o.seconds / float64(o.runs) }

func anyKill(outcomes []outcome) bool {
	return slices.ContainsFunc(outcomes, func(o outcome) bool { return o.kills > 0 })
}
