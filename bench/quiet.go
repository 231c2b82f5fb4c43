package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/internal/base/wait"
)

const (
	maxIdleCPU   = 0.05 // percent of a core
	maxQuietCPU  = 2.5  // times that of nginx
	quietRate    = 10   // requests/s
	quietMemory  = 256 << 20
	quietRound   = 4 * time.Second
	idleDuration = 20 * time.Second
)

// quietPod measures the CPU time of fwatchdog and nginx at a low rate, and afterwards without requests. Each is
// in a memory cgroup of its own, so that the guards have a limit to read.
func quietPod(ctx context.Context, s settings, r *report) (err error) {
	var cgroups [2]*cgroup.Group
	for i := range cgroups {
		cgroups[i], err = cgroup.New(cgroup.Limits{Memory: quietMemory})
		if errors.Is(err, cgroup.ErrUnavailable) {
			r.skip(err)
			return nil
		} else if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, cgroups[i].Close()) }()
	}
	g := &group{}
	defer g.stop()
	g.add(s.startShapeHandler(ctx))
	proxies := []*server{g.add(s.startFwatchdogProxy(ctx, cgroups[0])), g.add(s.startNginxProxy(ctx, cgroups[1]))}
	if g.err != nil {
		return g.err
	}
	rows := [][]string{{"load", "% of a core: fwatchdog / nginx"}}
	addRow := func(load string, ours, peer float64) {
		rows = append(rows, []string{load, fmt.Sprintf("%.3f / %.3f", ours, peer)})
	}
	for _, connections := range []string{"an open connection", "new connections"} {
		client := &http.Client{Timeout: startTimeout, Transport: &http.Transport{DisableKeepAlives: connections == "new connections"}}
		var ours, peer []float64
		for range s.rounds {
			shares, err := cpuShares(proxies, func() error { return trickle(ctx, client, proxies) })
			if err != nil {
				return err
			}
			ours, peer = append(ours, shares[0]), append(peer, shares[1])
		}
		client.CloseIdleConnections()
		load := fmt.Sprintf("%d requests/s on %s", quietRate, connections)
		r.atMost(load+": CPU ÷ that of nginx", ratios(ours, peer), maxQuietCPU)
		addRow(load, median(ours), median(peer))
	}
	shares, err := cpuShares(proxies, func() error { return wait.Sleep(ctx, idleDuration) })
	if err != nil {
		return err
	}
	r.addRequirement("idle: CPU, share of a core", fmt.Sprintf("≤ %.2f %%", maxIdleCPU), fmt.Sprintf("%.3f %%", shares[0]), shares[0] <= maxIdleCPU)
	addRow("idle", shares[0], shares[1])
	r.addTable(rows)
	return nil
}

// trickle sends quietRate requests/s to each server for quietRound. The servers take turns at equal
// distances, so that all see the same state of the machine.
func trickle(ctx context.Context, client *http.Client, servers []*server) error {
	gap, began := time.Second/time.Duration(quietRate*len(servers)), time.Now()
	for i := range int(quietRound / gap) {
		to := servers[i%len(servers)]
		resp, err := client.Get("http://" + to.addr + smallPath)
		if err != nil {
			return err
		}
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil || resp.StatusCode != http.StatusOK || string(body) != smallResponse {
			return fmt.Errorf("%s: status %d, body %q, error %v", to.name, resp.StatusCode, body, err)
		}
		if err := wait.Sleep(ctx, time.Until(began.Add(time.Duration(i+1)*gap))); err != nil {
			return err
		}
	}
	return nil
}

// cpuShares returns the CPU time of each server and its workers while load runs, in percent of a core.
func cpuShares(servers []*server, load func() error) ([]float64, error) {
	seconds := func() (all []float64, err error) {
		for i := range servers {
			cpu, unread := processCPU(withChildren(servers[i : i+1])...)
			all, err = append(all, cpu.Seconds()), errors.Join(err, unread)
		}
		return all, err
	}
	began := time.Now()
	before, err := seconds()
	if err == nil {
		err = load()
	}
	if err != nil {
		return nil, err
	}
	shares, err := seconds()
	for i := range shares {
		shares[i] = 100 * (shares[i] - before[i]) / time.Since(began).Seconds()
	}
	return shares, err
}
