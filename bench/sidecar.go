package main

import (
	"context"
	"fmt"
	"net"
	"time"
)

const (
	maxSidecarMemory = 12 << 20
	// Limits of the CPU time, in percent of a core.
	maxSidecarIdleCPU = 0.5
	maxSidecarOpenCPU = 5.0
	// minSidecarRate is the share of its requests/s that the application must keep.
	minSidecarRate = 0.98

	// agingReads are enough for several garbage collections, after which the memory no longer
	// grows. At weir's pace, they would take a quarter of an hour.
	agingReads      = 1000
	openConnections = 10_000
	// pairsPerRound is the factor by which the throughput has more rounds than other cases.
	pairsPerRound = 5
)

// startApp starts a role as the application of the pod.
func (s settings) startApp(ctx context.Context, p *pod, role string, args ...string) (*server, error) {
	return startServer(ctx, "application", appAddr, false, nil, p.command(s.role(role, appAddr, args...)...)...)
}

// usage returns the CPU time of a process in percent of a core, and its highest resident memory, during
// a number of probe periods. Each of them contains the same number of reads and probes.
func usage(ctx context.Context, s *server, periods int) (cpu float64, resident int64, err error) {
	began := time.Now()
	before, err := processCPU(s.pid())
	if err != nil {
		return 0, 0, err
	}
	for range periods {
		select {
		case <-time.After(probePeriod):
		case <-ctx.Done():
			return 0, 0, ctx.Err()
		}
		now, err := s.memory("VmRSS")
		if err != nil {
			return 0, 0, err
		}
		resident = max(resident, now)
	}
	after, err := processCPU(s.pid())
	return 100 * (after - before).Seconds() / time.Since(began).Seconds(), resident, err
}

// sidecarIdle measures the observer of a pod that is only probed.
func sidecarIdle(ctx context.Context, s settings, p *pod, r *report) error {
	app, err := s.startApp(ctx, p, "fixed")
	if err != nil {
		return err
	}
	defer app.stop()
	o := newObserver(ctx, s, p)
	defer o.close()
	if _, err := o.start(ctx); err != nil {
		return err
	}
	for range agingReads {
		if _, err := o.read(); err != nil {
			return err
		}
	}
	cpu, resident, err := usage(ctx, o.server, s.rounds)
	if err != nil {
		return err
	}
	anonymous, err := o.server.memory("RssAnon")
	if err != nil {
		return err
	}
	// An observer that sees nothing would also be cheap.
	before, err := o.read()
	if err != nil {
		return err
	}
	l := loadGenerator{addr: appAddr, conns: sidecarClients, request: request("GET", "/", ""), time: warmUpTime}
	if _, err := l.run(ctx); err != nil {
		return err
	}
	if err := o.waitForTraffic(ctx, before, l.conns/2); err != nil {
		return err
	}
	r.addRequirement("resident memory", fmt.Sprintf("≤ %d MiB", maxSidecarMemory>>20), fmt.Sprintf("%.1f MiB", mib(resident)), resident <= maxSidecarMemory)
	r.note("of that, not pages of the program file", fmt.Sprintf("%.1f MiB", mib(anonymous)))
	r.addRequirement("CPU, share of a core", fmt.Sprintf("≤ %.1f %%", maxSidecarIdleCPU), fmt.Sprintf("%.3f %%", cpu), cpu <= maxSidecarIdleCPU)
	return o.requireSure(r, "")
}

// sidecarConnections measures the observer of a pod with many connections, which are silent after one request.
func sidecarConnections(ctx context.Context, s settings, p *pod, r *report) error {
	app, err := s.startApp(ctx, p, "fixed")
	if err != nil {
		return err
	}
	defer app.stop()
	o := newObserver(ctx, s, p)
	defer o.close()
	before, err := o.start(ctx)
	if err != nil {
		return err
	}
	dialer, buf := net.Dialer{Timeout: startTimeout, KeepAlive: -1}, make([]byte, maxResponse)
	for range openConnections {
		conn, err := dialer.DialContext(ctx, "tcp4", appAddr)
		if err != nil {
			return err
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(startTimeout))
		if _, err := conn.Write(request("GET", "/", "")); err != nil {
			return err
		}
		if _, err := conn.Read(buf); err != nil {
			return err
		}
	}
	if err := o.waitForTraffic(ctx, before, openConnections/2); err != nil {
		return err
	}
	cpu, resident, err := usage(ctx, o.server, (s.rounds+1)/2)
	if err != nil {
		return err
	}
	if err := o.waitForConnections(ctx, openConnections); err != nil {
		return err
	}
	prefix := fmt.Sprintf("%d connections: ", openConnections)
	r.addRequirement(prefix+"CPU, share of a core", fmt.Sprintf("< %.0f %%", maxSidecarOpenCPU), fmt.Sprintf("%.2f %%", cpu), cpu < maxSidecarOpenCPU)
	r.note(prefix+"resident memory", fmt.Sprintf("%.1f MiB", mib(resident)))
	return o.requireSure(r, "")
}

// sidecarClients is the number of connections that send requests at the same time.
const sidecarClients = 32

// sidecarThroughput compares the rate of one net/http server with and without an observer, in many
// short pairs of rounds whose order alternates.
//
// The observer is started for each of its rounds. It is not enough to pause it, or to compare with a second
// pod: while anyone listens for closed sockets, the kernel prepares a report for each one, in all namespaces.
func sidecarThroughput(ctx context.Context, s settings, p *pod, r *report) error {
	app, err := s.startApp(ctx, p, "handler", "1", "0")
	if err != nil {
		return err
	}
	defer app.stop()
	o := newObserver(ctx, s, p)
	defer o.close()
	for _, c := range []struct {
		name, request string
		reconnects    bool
	}{
		{"keep-alive", "GET / HTTP/1.1\r\nHost: bench\r\n\r\n", false},
		{"a connection per request", "GET / HTTP/1.1\r\nHost: bench\r\nConnection: close\r\n\r\n", true},
	} {
		// There is no warm-up. It would hide the start of a flood of connections, when the observer costs most.
		l := loadGenerator{addr: appAddr, conns: sidecarClients, request: []byte(c.request), pids: app.pids(), time: s.time}
		// The first connections of the application are slower.
		if _, err := l.run(ctx); err != nil {
			return err
		}
		var with, without []result
		for round := range 2 * pairsPerRound * s.rounds {
			var x result
			if round%4 == 0 || round%4 == 3 {
				x, err = l.run(ctx)
				without = append(without, x)
			} else {
				x, err = runObserved(ctx, o, l, c.reconnects)
				with = append(with, x)
			}
			if err == nil {
				err = checkAllSucceeded(app.name, []result{x})
			}
			if err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
		}
		r.addMeasurements(c.name+", with the observer", with)
		r.addMeasurements(c.name+", without", without)
		r.atLeastUnlessShown(c.name+": requests/s ÷ those without the observer", ratios(values(with, result.rate), values(without, result.rate)), minSidecarRate)
		if err := o.requireSure(r, c.name+": "); err != nil {
			return err
		}
	}
	return nil
}

// runObserved runs l with a new observer, and checks that it has seen the traffic.
func runObserved(ctx context.Context, o *observer, l loadGenerator, reconnects bool) (result, error) {
	defer o.stop()
	before, err := o.start(ctx)
	if err != nil {
		return result{}, err
	}
	x, err := l.run(ctx)
	if err != nil {
		return result{}, err
	}
	// The observer sees connections, not requests. It takes some for probes, and only estimates a flood.
	expected := l.conns / 2
	if reconnects {
		expected = min(x.succeeded/2, 2*l.conns)
	}
	return x, o.waitForTraffic(ctx, before, expected)
}
