package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

const (
	batchSize  = 100 // requests that are outstanding
	batchSlots = 4
	batchWork  = 500 * time.Millisecond
	// The measurement begins when the batch has filled the queue.
	batchWarmUp = 3 * time.Second
	// The person sends personRequests, one every personInterval. That is no multiple of batchWork, so the requests arrive at all
	// stages of the running jobs.
	personRequests = 24
	personInterval = 1270 * time.Millisecond
	batchTime      = personRequests * personInterval
	// personTimeout is enough to wait behind the whole batch.
	personTimeout = 20 * time.Second

	personBound = 2 // times the person's time alone
	// batchSlack is by how many responses two equal runs can differ: the job of each slot may end just outside of batchTime.
	batchSlack = batchSlots
)

const (
	fairQueue = "fair_queue=Authorization"
	// haproxyPriorities serves the client with the fewest open connections first.
	haproxyPriorities = `stick-table type string size 1k store conn_cur
	http-request track-sc0 req.hdr(Authorization)
	http-request set-priority-class sc0_conn_cur`
)

var batchSystems = []struct {
	name    string
	bounded bool
	start   queueStarter
}{
	{"fwatchdog, `" + fairQueue + "`", true, fwatchdogQueue(fairQueue)},
	{"weir, one replica, `" + fairQueue + "`", true, weirQueue(fairQueue)},
	{"fwatchdog without `fair_queue`", false, fwatchdogQueue()},
	{"HAProxy", false, haproxyQueue("")},
	{"HAProxy, priority by open connections", false, haproxyQueue(haproxyPriorities)},
}

// batchResult has the results of one system.
type batchResult struct {
	personAlone, personBeside []float64 // the seconds of each request that was served
	batchAlone, batchBeside   int       // responses
}

// personBesideBatch measures how long single requests take while another client keeps the queue full. The handlers only wait, so
// three copies of each system run at the same time: for the person, for the batch, and for both.
func personBesideBatch(ctx context.Context, s settings, r *report) error {
	g := &group{}
	defer g.stop()
	urls := make([][3]string, len(batchSystems))
	for i, system := range batchSystems {
		for j := range urls[i] {
			urls[i][j] = system.start(ctx, s, g, queueHandler{batchSlots, batchWork}) + "/work"
			if g.err != nil {
				return g.err
			}
		}
	}
	results := make([]batchResult, len(batchSystems))
	var runs sync.WaitGroup
	for i, url := range urls {
		x := &results[i]
		runs.Go(func() { x.personAlone = callAsPerson(ctx, url[0]) })
		runs.Go(func() { x.batchAlone = callAsBatch(ctx, url[1]) })
		runs.Go(func() { x.personBeside = callAsPerson(ctx, url[2]) })
		runs.Go(func() { x.batchBeside = callAsBatch(ctx, url[2]) })
	}
	runs.Wait()
	if ctx.Err() != nil {
		return ctx.Err()
	}

	rows := [][]string{{"", "person: served", "median alone", "median", "slowest", "batch: responses alone", "beside the person"}}
	for i, system := range batchSystems {
		x, served := results[i], len(results[i].personBeside)
		if len(x.personAlone) < personRequests || x.batchAlone == 0 {
			return fmt.Errorf("%s: requests failed without a second client", system.name)
		}
		alone, typical, slowest := median(x.personAlone), personTimeout.Seconds(), personTimeout.Seconds()
		if served > 0 {
			typical, slowest = median(x.personBeside), slices.Max(x.personBeside)
		}
		seconds := func(v float64) string { return fmt.Sprintf("%.2f s", v) }
		rows = append(rows, []string{system.name, fmt.Sprintf("%d of %d", served, personRequests),
			seconds(alone), seconds(typical), seconds(slowest), fmt.Sprint(x.batchAlone), fmt.Sprint(x.batchBeside)})
		if !system.bounded {
			continue
		}
		lost := x.batchAlone - x.batchBeside
		r.addRequirement(system.name+": the person's responses", fmt.Sprint(personRequests), fmt.Sprint(served), served == personRequests)
		r.addRequirement(system.name+": the person's slowest request ÷ the median alone", fmt.Sprintf("≤ %d", personBound),
			fmt.Sprintf("%.2f", slowest/alone), slowest <= personBound*alone)
		r.addRequirement(system.name+": responses that the batch loses", fmt.Sprintf("≤ %d + %d", served, batchSlack), fmt.Sprint(lost), lost <= served+batchSlack)
	}
	r.addTable(rows)
	return nil
}

// callAsPerson returns the seconds of each request that was served.
func callAsPerson(ctx context.Context, url string) (seconds []float64) {
	client := &http.Client{Timeout: personTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for i := range personRequests {
		calls.Go(func() {
			if wait.Sleep(ctx, batchWarmUp+time.Duration(i)*personInterval) != nil {
				return
			}
			if sent := time.Now(); callAs(ctx, client, url, "person") {
				mu.Lock()
				defer mu.Unlock()
				seconds = append(seconds, time.Since(sent).Seconds())
			}
		})
	}
	calls.Wait()
	return seconds
}

// callAsBatch keeps batchSize requests outstanding, and returns the number of responses in batchTime.
func callAsBatch(ctx context.Context, url string) int {
	ctx, cancel := context.WithTimeout(ctx, batchWarmUp+batchTime)
	defer cancel()
	client, began := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, time.Now()
	var responses atomic.Int64
	var workers sync.WaitGroup
	for i := range batchSize {
		workers.Go(func() {
			// Real jobs differ in length, so their slots do not all become free at the same moment.
			pause := time.Duration(min(i, batchSlots)) * batchWork / batchSlots
			for wait.Sleep(ctx, pause) == nil {
				pause = 0
				if !callAs(ctx, client, url, "batch") {
					pause = batchWork
				} else if time.Since(began) >= batchWarmUp {
					responses.Add(1)
				}
			}
		})
	}
	workers.Wait()
	return int(responses.Load())
}

// callAs reports whether a request with the token was served.
func callAs(ctx context.Context, client *http.Client, url, token string) bool {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, nil)
	if err != nil {
		return false
	}
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := client.Do(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return err == nil && isOK(resp.StatusCode)
}
