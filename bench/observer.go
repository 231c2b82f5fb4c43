package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

const (
	appPort = 8080

	readPeriod  = time.Second
	probePeriod = 2 * time.Second
)

var (
	appAddr      = fmt.Sprintf("%s:%d", podIP, appPort)
	observerAddr = fmt.Sprintf("%s:%d", podIP, contract.ObserverPort)

	observerQuery = url.Values{"name[]": {
		contract.MetricRequests, contract.MetricInFlight, contract.MetricInFlightSeconds, contract.MetricLastStart,
		contract.MetricReady, contract.MetricObserverUnreliable, contract.MetricObserverPeerLastActive,
	}}.Encode()
)

// observer starts and stops the sidecar of a pod. While that runs, it reads the metrics like weir,
// and probes it like the kubelet. The application is probed all the time.
type observer struct {
	argv   []string
	client http.Client
	cancel context.CancelFunc
	polled sync.WaitGroup

	mu            sync.Mutex
	server        *server // nil while the sidecar does not run
	rules         contract.ObserverRules
	reads, unsure int
	err           error // the first one of poll
}

// reading is the result of one read of the metrics.
type reading struct{ requests, inFlight, lastActive, unsure float64 }

func newObserver(ctx context.Context, s settings, p *pod) *observer {
	o := &observer{
		argv:   p.command(s.fwatchdog, "observe"),
		client: http.Client{Timeout: stopTimeout, Transport: &http.Transport{DisableCompression: true}},
		rules: contract.ObserverRules{
			Probes: []contract.ObserverProbe{{Kind: contract.ProbeHTTP, Port: appPort, PeriodSeconds: int(probePeriod.Seconds()), TimeoutSeconds: 1}},
			// Two instances of weir and a Prometheus. Nothing is sent to these addresses.
			IgnorePeers: []netip.Prefix{
				netip.MustParsePrefix("192.0.2.11/32"), netip.MustParsePrefix("192.0.2.12/32"), netip.MustParsePrefix("192.0.2.13/32"),
			},
		},
	}
	ctx, o.cancel = context.WithCancel(ctx)
	o.polled.Go(func() { o.poll(ctx) })
	return o
}

func (o *observer) close() {
	o.cancel()
	o.polled.Wait()
	o.stop()
}

// start starts the sidecar, and returns the first reading in which it is sure.
func (o *observer) start(ctx context.Context) (first reading, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.server, err = startServer(ctx, "observer", observerAddr, false, nil, o.argv...)
	if err != nil {
		return reading{}, err
	}
	err = eventually(ctx, func() error {
		first, err = o.scrape()
		if err == nil && first.unsure > 0 {
			return fmt.Errorf("the observer is not sure after its start\n%s", o.server.output())
		}
		return err
	})
	return first, err
}

// stop kills the sidecar, because it continues to run after SIGTERM.
func (o *observer) stop() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.server != nil {
		o.client.CloseIdleConnections()
		o.server.kill()
		o.server = nil
	}
}

// poll keeps its pace across restarts of the sidecar, so that short rounds get their share of reads.
func (o *observer) poll(ctx context.Context) {
	reads, probes := time.NewTicker(readPeriod), time.NewTicker(probePeriod)
	defer reads.Stop()
	defer probes.Stop()
	whileRunning := func(do func() error) {
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.server != nil {
			o.err = cmp.Or(o.err, do())
		}
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-reads.C:
			whileRunning(func() error { _, err := o.readLocked(); return err })
		case <-probes.C:
			_, _ = get(appAddr, "/") // the cases notice if the application fails
			whileRunning(func() error {
				resp, err := get(observerAddr, contract.ReadyPath)
				if err == nil && resp.status != http.StatusOK {
					err = fmt.Errorf("probe of the observer: status %d", resp.status)
				}
				return err
			})
		}
	}
}

// read reads the metrics once more, and counts whether the observer is sure.
func (o *observer) read() (reading, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.readLocked()
}

func (o *observer) readLocked() (reading, error) {
	got, err := o.scrape()
	o.reads++
	if got.unsure > 0 {
		o.unsure++
	}
	return got, err
}

func (o *observer) scrape() (got reading, err error) {
	rules, err := json.Marshal(o.rules)
	if err != nil {
		return reading{}, err
	}
	req, err := http.NewRequest("GET", "http://"+observerAddr+"/metrics?"+observerQuery, nil)
	if err != nil {
		return reading{}, err
	}
	req.Header.Set(contract.HeaderObserverRules, string(rules))
	resp, err := o.client.Do(req)
	if err != nil {
		return reading{}, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return reading{}, err
	}
	for name, to := range map[string]*float64{
		contract.MetricRequests: &got.requests, contract.MetricInFlight: &got.inFlight,
		contract.MetricLastStart: &got.lastActive, contract.MetricObserverUnreliable: &got.unsure,
	} {
		*to, err = sumMetric(string(text), name)
		if err != nil {
			return reading{}, fmt.Errorf("metrics of the observer (%s): %s: %w", resp.Status, name, err)
		}
	}
	return got, nil
}

// waitForTraffic waits until the observer reports at least n more requests than before, and later activity.
func (o *observer) waitForTraffic(ctx context.Context, before reading, n int) error {
	return eventually(ctx, func() error {
		got, err := o.read()
		if err == nil && (got.requests-before.requests < float64(n) || got.lastActive <= before.lastActive) {
			err = fmt.Errorf("the observer has missed traffic: expected %d more requests and later activity, but read %+v after %+v", n, got, before)
		}
		return err
	})
}

// waitForConnections waits until the observer reports n open connections. It changes the rules for that.
func (o *observer) waitForConnections(ctx context.Context, n int) error {
	o.mu.Lock()
	o.rules.BusyWhileConnected = true
	o.mu.Unlock()
	return eventually(ctx, func() error {
		got, err := o.read()
		if err == nil && got.inFlight < float64(n) {
			err = fmt.Errorf("the observer reports %.0f of %d open connections", got.inFlight, n)
		}
		return err
	})
}

// requireSure adds the requirement that the observer was sure in every read. It returns an error
// if a periodic read or probe has failed.
func (o *observer) requireSure(r *report, prefix string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	r.addRequirement(prefix+"reads in which the observer is not sure", "0", fmt.Sprintf("%d of %d", o.unsure, o.reads), o.unsure == 0)
	o.reads, o.unsure = 0, 0
	return o.err
}
