package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
)

// The cases of handler_sleep=hibernate.

const (
	// The first response comes so many times sooner than after a stop: in the geometric mean, and for each program.
	minMeanSooner = 8
	minSooner     = 3
	// maxRemaining is the percentage of its anonymous memory that a hibernated process may keep.
	maxRemaining = 5
	// minAwakeRate is relative to the requests/s with handler_sleep=stop.
	minAwakeRate = 0.98
	// Each sleep lasts at least sleepTime, so that timers of the program expire as in real use.
	sleepTime = 1500 * time.Millisecond
)

// sleepModes are the values of handler_sleep. What is measured for both is in their order.
var sleepModes = [2]string{"stop", "hibernate"}

// nap is one sleep of a program. Times are in milliseconds, and sizes in MiB.
type nap struct {
	response, restore float64 // the first response, and the part of it until fwatchdog let the program continue
	awake, asleep     float64 // anonymous memory of the program
	watchdog          float64 // resident memory of fwatchdog
	loggedIn          bool    // afterwards
}

// hibernatePrograms compares the first response of real programs after a stop and after a hibernation.
func hibernatePrograms(ctx context.Context, s settings, r *report) error {
	if _, err := os.Stat("bin/express"); err != nil {
		return errNoPrograms
	}
	rows := [][]string{{"program", "first response, ms: stop / hibernate", "of which restoring", "times sooner", "anonymous MiB: awake / hibernated", "fwatchdog, MiB"}}
	var all []float64
	for _, p := range programs {
		naps, err := measureNaps(ctx, s, p)
		if err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
		stopped := values(naps[0], func(n nap) float64 { return n.response })
		of := func(get func(nap) float64) []float64 { return values(naps[1], get) }
		figure := func(get func(nap) float64) string { return formatFigure(median(of(get))) }
		response := func(n nap) float64 { return n.response }
		sooner := ratios(stopped, of(response))
		all = append(all, median(sooner))
		r.atLeast(p.name+": first response, times sooner than after a stop", sooner, minSooner)
		r.atMost(p.name+": anonymous memory that remains, %", of(func(n nap) float64 { return 100 * n.asleep / n.awake }), maxRemaining)
		var kept [2]int
		for i := range kept {
			kept[i] = len(slices.DeleteFunc(slices.Clone(naps[i]), func(n nap) bool { return !n.loggedIn }))
		}
		r.addRequirement(p.name+": logins that survive a stop / a hibernation", fmt.Sprintf("0 / %d", s.rounds),
			fmt.Sprintf("%d / %d", kept[0], kept[1]), kept == [2]int{0, s.rounds})
		rows = append(rows, []string{
			p.name, formatFigure(median(stopped)) + " / " + figure(response), figure(func(n nap) float64 { return n.restore }), formatFigure(median(sooner)),
			figure(func(n nap) float64 { return n.awake }) + " / " + figure(func(n nap) float64 { return n.asleep }), figure(func(n nap) float64 { return n.watchdog }),
		})
	}
	mean, _, _ := geometricMean(all)
	r.addRequirement("times sooner, geometric mean", fmt.Sprintf("≥ %d", minMeanSooner), formatFigure(mean), mean >= minMeanSooner)
	r.addTable(rows)
	return nil
}

// measureNaps runs a program once for each of sleepModes. Both sleep before one is woken, so that it has the
// machine to itself.
func measureNaps(ctx context.Context, s settings, p program) (naps [2][]nap, err error) {
	var sites [2]*site
	var awake [2]float64
	use := func(i int) (err error) {
		if err = sites[i].logIn(); err == nil {
			awake[i], err = anonymousMemory(sites[i].pid())
		}
		return err
	}
	for i, mode := range sleepModes {
		sites[i], err = s.startSite(ctx, p, "handler_sleep="+mode, "handler_idle_timeout=1s")
		if err != nil {
			return naps, err
		}
		defer sites[i].stop()
		if err := use(i); err != nil {
			return naps, fmt.Errorf("%w\n%s", err, sites[i].output())
		}
	}
	for round := range s.rounds {
		for _, i := range order(round, len(sites)) {
			n := nap{awake: awake[i]}
			err := errors.Join(awaitSleep(ctx, sites[0].server), awaitSleep(ctx, sites[1].server), wait.Sleep(ctx, sleepTime))
			if err == nil && sleepModes[i] == "hibernate" {
				err = checkFileOnDisk(sites[i].pid())
			}
			if err == nil {
				err = n.measure(ctx, sites[i])
			}
			if err == nil {
				err = use(i)
			}
			if err != nil {
				return naps, fmt.Errorf("handler_sleep=%s: %w\n%s", sleepModes[i], err, sites[i].output())
			}
			naps[i] = append(naps[i], n)
		}
	}
	return naps, nil
}

// measure wakes a sleeping site.
func (n *nap) measure(ctx context.Context, s *site) error {
	const wakeSum = contract.MetricWakeSeconds + "_sum"
	resident, unread := s.memory("VmRSS")
	asleep, unlisted := anonymousMemory(s.pid())
	before, err := s.metric(wakeSum)
	if err := errors.Join(unread, unlisted, err, wait.Sleep(ctx, settleTime)); err != nil {
		return err
	}
	began := time.Now()
	page, err := s.fetch(newBrowser(), s.loginPage, nil)
	n.response = time.Since(began).Seconds() * 1000
	if err != nil || !strings.Contains(page, `type="password"`) {
		return fmt.Errorf("the first response is not the login page: %v", err)
	}
	after, unread := s.metric(wakeSum)
	n.asleep, n.watchdog, n.restore = asleep, mib(resident), (after-before)*1000
	n.loggedIn, err = s.loggedIn()
	return errors.Join(unread, err)
}

// checkFileOnDisk returns an error unless fwatchdog has a file without a name, and none of it is in the page cache.
func checkFileOnDisk(watchdog int) error {
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", watchdog))
	for _, path := range descriptors {
		if target, _ := os.Readlink(path); strings.HasSuffix(target, " (deleted)") {
			out, err := exec.Command("fincore", "--bytes", "--noheadings", "--output=RES,SIZE", path).CombinedOutput()
			var cached, size int64
			if _, invalid := fmt.Sscan(string(out), &cached, &size); err != nil || invalid != nil || cached > 0 || size == 0 {
				return fmt.Errorf("the file must be on the disk only, but fincore reports these cached and total bytes: %s (%v)", out, err)
			}
			return nil
		}
	}
	return errors.New("the handler does not hibernate, or bench is not root")
}

// descendants returns the processes below pid, parents first.
func descendants(pid int) (pids []int, err error) {
	children, err := childrenOf(strconv.Itoa(pid))
	for _, text := range children {
		child, _ := strconv.Atoi(text)
		below, failed := descendants(child)
		pids, err = slices.Concat(pids, []int{child}, below), errors.Join(err, failed)
	}
	return pids, err
}

// anonymousMemory returns the MiB of the processes below pid.
func anonymousMemory(pid int) (sum float64, err error) {
	pids, err := descendants(pid)
	for _, pid := range pids {
		size, unread := processMemory(pid, "RssAnon")
		sum, err = sum+mib(size), errors.Join(err, unread)
	}
	return sum, err
}

// hibernateOverhead measures fwatchdog in both sleepModes: its CPU while the handler sleeps, and its requests/s
// after a wake-up. The handler does next to nothing, so that a cost in fwatchdog shows most.
func hibernateOverhead(ctx context.Context, s settings, r *report) error {
	g := &group{}
	defer g.stop()
	for _, mode := range sleepModes {
		addr, err := freeAddr()
		if err != nil {
			return err
		}
		// It stays awake during two turns of the other.
		g.add(s.watchdog(ctx, mode, s.fwatchdog, "mode=http", "handler_sleep="+mode, "handler_idle_timeout="+(4*(s.time+warmUpTime)).String(),
			"fprocess="+strings.Join(s.role("fixed", addr), " "), "upstream_url=http://"+addr))
	}
	if g.err != nil {
		return g.err
	}
	if err := errors.Join(awaitSleep(ctx, g.servers[0]), awaitSleep(ctx, g.servers[1]), wait.Sleep(ctx, idleTime), checkFileOnDisk(g.servers[1].pid())); err != nil {
		return err
	}
	shares, err := cpuShares(g.servers, func() error { return wait.Sleep(ctx, idleDuration/2) })
	if err != nil {
		return err
	}
	r.note("CPU of fwatchdog while the handler is stopped / hibernates, % of a core", fmt.Sprintf("%.3f / %.3f", shares[0], shares[1]))
	results, err := measureAlternately(ctx, s, g.servers, 6*s.rounds, func(*server) loadGenerator {
		return loadGenerator{conns: 32, request: request("GET", "/", "")}
	})
	if err != nil {
		return err
	}
	for _, mode := range sleepModes {
		r.addMeasurements("handler_sleep="+mode, results[mode])
		err = errors.Join(err, checkAllSucceeded(mode, results[mode]))
	}
	r.atLeastUnlessShown("requests/s after a hibernation ÷ after a stop",
		ratios(values(results["hibernate"], result.rate), values(results["stop"], result.rate)), minAwakeRate)
	return err
}
