package main_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/ledgertest"
	"github.com/weir-run/weir/test/support/programtest"
)

// Under weir up, a dataset runs beside steady requests while its function is scaled and edited.
// No request fails, and each record starts once, without any setting for long calls.
// test/kube/e2e has the same day on Kubernetes.
//
//test:slow
func TestOrdinaryDayOnOneMachine(t *testing.T) {
	t.Parallel()
	const (
		// With this target, the busy number of calls needs two replicas, and the quiet one needs one.
		target, busy, quiet = 10, 14, 4
		// longCall is more than a stopping fwatchdog gives requests by default.
		longCall = 37 * time.Second
	)
	durations := []time.Duration{time.Second, 2 * time.Second, 3 * time.Second}
	worker := programtest.Build(t, ledgertest.Worker)
	p := newProgram(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t))
	annotations := []string{fmt.Sprint("weir/target: ", target)}
	edit := func(environment ...string) {
		p.Write("stack.yaml", "functions:\n"+stackEntry("job", worker, environment, annotations))
	}
	edit("version: first")
	p.Args = []string{"up"}
	p.Launch().Ready()
	c := newTerminal(t, p.Dir)
	stopRequests := p.startSteadyRequests("/function/job")
	book := ledgertest.Start(t, "127.0.0.1")
	records := book.Submit(c.command("calls submit job"))
	waitForReplicas := func(n int, version string) {
		t.Helper()
		programtest.WaitFor(t, fmt.Sprintf("new calls run on %d replicas of the version %s", n, version), func() error {
			book.RequireNoCuts()
			runs := book.Runs(func(ledgertest.Run) bool { return true })
			replicas := map[string]bool{}
			for _, r := range runs[max(0, len(runs)-target):] {
				if r.Version != version {
					return fmt.Errorf("%v", r)
				}
				replicas[r.Replica] = true
			}
			if len(replicas) != n {
				return fmt.Errorf("they run on %v", replicas)
			}
			return nil
		})
	}

	long := records.Add(ledgertest.Held)
	book.Phase("scale-up", func() {
		records.Feed(busy, durations...)
		waitForReplicas(2, "first")
	})
	book.Phase("good version", func() {
		edit("version: good")
		waitForReplicas(2, "good")
		long.FinishIn(longCall)
	})
	book.Phase("slowly starting version", func() {
		edit("version: slow", "listen_after: 2s")
		waitForReplicas(2, "slow")
	})
	reportsBadVersion := func() bool {
		// Waiting for a further call paces the commands, and shows that the old version works.
		records.Add(time.Second / 2).WaitForEnd()
		book.RequireNoCuts()
		return strings.Contains(c.run("status job", 0), "new version does not start")
	}
	book.Phase("crashing version", func() {
		edit("version: crashing", "listen_after: 500ms", "crash: always")
		p.Until("weir status reports the new version", reportsBadVersion)
		waitForReplicas(2, "slow")
	})
	book.Phase("rollback", func() {
		edit("version: good")
		waitForReplicas(2, "good")
		p.Until("weir status no longer reports the new version", func() bool { return !reportsBadVersion() })
	})
	book.Phase("scale-down", func() {
		held := records.HoldOnReplicas(2)
		records.Feed(quiet, time.Second/4)
		// The autoscaler would take more than a minute to follow the load down.
		annotations = append(annotations, "weir/max: 1")
		edit("version: good")
		p.Until("one replica is wanted", func() bool {
			return strings.Contains(p.get("/status-function/job").text, `"NumberRequested":1,`)
		})
		waitForReplicas(1, "good")
		for _, r := range held {
			r.Finish()
		}
	})
	n := records.ExpectEachRanOnce()
	p.Until("the other replicas have exited", func() bool {
		handlers := 0
		for _, command := range p.Processes(worker) {
			if strings.HasPrefix(command, worker) {
				handlers++
			}
		}
		return handlers == 1
	})
	t.Logf("%d records, %d requests", n, stopRequests())
}

// startSteadyRequests sends five requests a second, and fails the test for each that does not
// get 200. stop waits for the responses, and returns their number.
func (p *program) startSteadyRequests(path string) (stop func() int) {
	ctx, cancel := context.WithCancel(p.t.Context())
	var all sync.WaitGroup
	sent := 0
	all.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(time.Second / 5) {
			sent++
			all.Go(func() {
				r, err := p.do(http.MethodGet, path, nil)
				if err != nil {
					p.t.Error(err)
					return
				}
				r.check(p.t, http.StatusOK)
			})
		}
	})
	p.t.Cleanup(all.Wait)
	return func() int { cancel(); all.Wait(); return sent }
}
