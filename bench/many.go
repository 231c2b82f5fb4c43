package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/internal/base/wait"
)

// The cases of many apps on one machine.

const (
	manyCount = 100
	// realCopies of each real app are among them.
	realCopies = 4
	// maxSleepersCPU is the percentage of a core for weir and manyCount sleepers.
	maxSleepersCPU = 5
	// Their CPU is measured for sleepersTime, after sleepersRest.
	sleepersRest, sleepersTime = 5 * time.Second, 15 * time.Second
)

// crowd is a set of apps that do not fit into their memory.
type crowd struct {
	apps []app
	// limit is the bytes that they get, and minNeed what they must need together.
	limit, minNeed int64
	// These are numbers of visits.
	skewed, atOnce, afterReload int
	// minSleepers must sleep before the reload, and before the shutdown.
	minSleepers int
}

// manyApps runs 100 apps in 1 GiB.
func manyApps(ctx context.Context, s settings, r *report) error {
	servers, err := s.realApps(ctx)
	if err != nil {
		return err
	}
	c := crowd{apps: s.standIns(manyCount, 30, 80, 50, 100, 40, 90, 60), limit: 1 << 30, minNeed: 5 << 30, skewed: 100, atOnce: 40, afterReload: 70, minSleepers: manyCount / 4}
	servers = slices.Repeat(servers, realCopies)
	for i, a := range servers {
		at := i * manyCount / len(servers)
		c.apps[at] = app{fmt.Sprint(a.name, "-", at), a.command}
	}
	return inSleepModes(r, func(sleep string) error {
		h := c.host(sleep)
		if err := h.start(ctx, s); err != nil {
			return err
		}
		return h.close(c.measure(ctx, h, r), s.logs)
	})
}

// inSleepModes calls measure for each of sleepModes, also after a failure.
func inSleepModes(r *report, measure func(sleep string) error) (all error) {
	for _, sleep := range sleepModes {
		err := measure(sleep)
		if errors.Is(err, cgroup.ErrUnavailable) {
			r.skip(err)
			return nil
		}
		all = errors.Join(all, err)
	}
	return all
}

// host returns a host on which no app sleeps unless another needs its memory.
func (c crowd) host(sleep string) *appHost {
	return &appHost{apps: c.apps, limit: c.limit, sleep: sleep, idle: time.Hour}
}

// measure visits the apps, reloads weir and stops it. It also returns an error if a bound is missed.
func (c crowd) measure(ctx context.Context, h *appHost, r *report) error {
	run := &crowdRun{host: h, report: r}
	random := rand.New(rand.NewPCG(1, 1)) // all runs have the same visits
	first := h.visitInTurn(c.apps)
	run.requireSize(first, c.minNeed)
	run.addVisits("in turn, first start", first)
	burst := shuffled(random, c.apps)[:c.atOnce]
	for _, step := range []func(){
		func() { run.addVisits("skewed", h.visitInTurn(skewed(random, c.apps, c.skewed))) },
		func() { run.addVisits(fmt.Sprint(len(burst), " at once"), h.visitAtOnce(burst)) },
		func() { run.timeWithSleepers(ctx, "reload", c.minSleepers, h.reload) },
		func() { run.addVisits("in turn, after the reload", h.visitInTurn(c.apps[:c.afterReload])) },
	} {
		if h.hasKills() {
			break // apps that keep killing each other make each step take minutes
		}
		step()
	}
	run.timeWithSleepers(ctx, "shutdown", c.minSleepers, h.stop)
	run.requireNoHarm()
	return errors.Join(run.problems...)
}

func shuffled(random *rand.Rand, apps []app) []app {
	apps = slices.Clone(apps)
	random.Shuffle(len(apps), func(i, j int) { apps[i], apps[j] = apps[j], apps[i] })
	return apps
}

// skewed draws n apps by Zipf's law.
func skewed(random *rand.Rand, apps []app, n int) []app {
	byRank := shuffled(random, apps)
	rank := rand.NewZipf(random, 1.1, 1, uint64(len(apps)-1))
	drawn := make([]app, n)
	for i := range drawn {
		drawn[i] = byRank[rank.Uint64()]
	}
	return drawn
}

// crowdRun reports what happens to a crowd on one host.
type crowdRun struct {
	host         *appHost
	report       *report
	acknowledged []visit
	failed       int
	problems     []error
}

func (c *crowdRun) require(what, required, measured string, met bool) {
	c.report.addRequirement(c.host.sleep+": "+what, required, measured, met)
	if !met {
		c.problems = append(c.problems, fmt.Errorf("%s: %s, expected %s", what, measured, required))
	}
}

// requireSize takes one visit to each app.
func (c *crowdRun) requireSize(visits []visit, least int64) {
	var sum int64
	for _, v := range visits {
		sum += v.size
	}
	c.require("anonymous memory of all apps, MiB", "≥ "+formatFigure(mib(least)), formatFigure(mib(sum)), sum >= least)
}

func (c *crowdRun) addVisits(pattern string, visits []visit) {
	waits := values(visits, func(v visit) float64 { return v.wait })
	c.report.note(c.host.sleep+": wait "+pattern+", ms: median / p99", formatFigure(median(waits))+" / "+formatFigure(quantile(waits, 0.99)))
	var failed []visit
	for _, v := range visits {
		if v.err == nil {
			c.acknowledged = append(c.acknowledged, v)
		} else {
			failed = append(failed, v)
		}
	}
	if len(failed) > 0 {
		c.failed += len(failed)
		c.problems = append(c.problems, fmt.Errorf("%s: %d failed, first %s: %w", pattern, len(failed), failed[0].app, failed[0].err))
	}
}

// timeWithSleepers times a step, which proves nothing unless enough apps sleep before it.
func (c *crowdRun) timeWithSleepers(ctx context.Context, name string, least int, step func(context.Context) error) {
	sleepers, uncounted := c.host.sleepers()
	c.require("sleepers before the "+name, fmt.Sprint("≥ ", least), fmt.Sprint(sleepers), sleepers >= least)
	began := time.Now()
	if err := errors.Join(uncounted, step(ctx)); err != nil {
		c.problems = append(c.problems, fmt.Errorf("%s: %w", name, err))
		return
	}
	c.report.note(c.host.sleep+": "+name+", s", formatFigure(time.Since(began).Seconds()))
}

// requireNoHarm is for the time after weir's end.
func (c *crowdRun) requireNoHarm() {
	kills, err := c.host.cgroup.OOMKills()
	c.problems = append(c.problems, err)
	c.require("OOM kills", "0", fmt.Sprint(kills), kills == 0)
	c.require("failed requests", "0", fmt.Sprint(c.failed, " of ", c.failed+len(c.acknowledged)), c.failed == 0)
	lost := slices.DeleteFunc(slices.Clone(c.acknowledged), c.host.isSaved)
	c.require("lost writes", "0", fmt.Sprint(len(lost), " of ", len(c.acknowledged)), len(lost) == 0)
	if len(lost) > 0 {
		c.problems = append(c.problems, fmt.Errorf("%s has lost the first of them", lost[0].app))
	}
}

// manySleepers measures the CPU of weir and 100 sleeping apps. They have plenty of memory, because weir would
// otherwise stop the oldest sleepers.
func manySleepers(ctx context.Context, s settings, r *report) error {
	return inSleepModes(r, func(sleep string) error {
		h := &appHost{apps: s.standIns(manyCount, 1), limit: 4 << 30, sleep: sleep, idle: 2 * time.Second}
		if err := h.start(ctx, s); err != nil {
			return err
		}
		return h.close(measureSleepers(ctx, h, r), s.logs)
	})
}

func measureSleepers(ctx context.Context, h *appHost, r *report) error {
	for _, a := range h.apps {
		if v := h.visit(a); v.err != nil {
			return fmt.Errorf("%s: %w", a.name, v.err)
		}
	}
	allSleep := func() error {
		n, err := h.sleepers()
		if err == nil && n < len(h.apps) {
			err = fmt.Errorf("only %d of %d apps sleep", n, len(h.apps))
		}
		return err
	}
	if err := errors.Join(wait.Sleep(ctx, h.idle), eventually(ctx, allSleep), wait.Sleep(ctx, sleepersRest)); err != nil {
		return err
	}
	share, err := h.cpuShare(ctx, sleepersTime)
	if err := errors.Join(err, allSleep()); err != nil {
		return err
	}
	run := &crowdRun{host: h, report: r}
	run.require(fmt.Sprintf("CPU of weir and %d sleepers, %% of a core", len(h.apps)), fmt.Sprint("≤ ", maxSleepersCPU), formatFigure(share), share <= maxSleepersCPU)
	return errors.Join(run.problems...)
}
