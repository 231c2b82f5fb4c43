package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
)

// A program without fwatchdog that follows "Graceful shutdown" in docs/guides/service.md loses no request through
// its Service when its last pod is removed.
func TestPreStopAdvice(t *testing.T) {
	r := serviceRelease(t)
	const period, threshold = 2, 1
	const sleep = period*threshold + 2 // seconds
	type m = map[string]any
	spec := scaleToZero("prestop", map[string]string{"weir/service": "auto", "weir/max": "1"})
	spec.Image, spec.Replicas = "echo-plain", 1
	spec.Patch = func(d m) {
		// A successor that is ready before the old pod exits would get all connections, whatever the hook does.
		container(d)["readinessProbe"] = m{"httpGet": m{"path": "/ready", "port": 8080},
			"periodSeconds": period, "failureThreshold": threshold, "initialDelaySeconds": 2 * sleep}
		container(d)["lifecycle"] = m{"preStop": m{"httpGet": m{"path": fmt.Sprint("/prestop?ms=", 1000*sleep), "port": 8080}}}
	}
	f := r.deploy(t, spec)
	f.waitForSlice(t)
	var old string
	eventually(t, "the Service leads to the pod", func() error {
		pods, err := f.pods()
		if err != nil || len(pods) != 1 || !pods[0].ready() {
			return cmp.Or(err, errors.New("no ready pod"))
		}
		old = pods[0].Metadata.Name
		// weir would close the connection, because a pod is ready.
		resp, err := plainClient.Get(r.service(t, f.name))
		if err != nil {
			return err
		}
		resp.Body.Close()
		if resp.Close {
			return errors.New("the response came through weir")
		}
		return nil
	})

	all, sockets := newServiceClients(f, t, 5)
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	clients.Go(func() {
		for ctx.Err() == nil {
			all.burst(sockets, "stopping", 10)
		}
	})
	f.scale(t, 0) // weir does not do this without fwatchdog
	eventually(t, "the pod is gone, and the requests have started another", func() error {
		pods, err := f.pods()
		if err == nil && (!slices.ContainsFunc(pods, pod.ready) || slices.ContainsFunc(pods, func(p pod) bool { return p.Metadata.Name == old })) {
			err = fmt.Errorf("%+v", pods)
		}
		return err
	})
	stop()
	clients.Wait()
	if len(all.served) != 2 {
		t.Errorf("%d pods responded, want the old one and its successor", len(all.served))
	}
	measured.add("calls of the Service of a program without fwatchdog while its last pod stops", fmt.Sprintf("%d requests, %d failed", all.done, len(all.errors)), "0 failed")
	clear(all.served) // without fwatchdog, the program also counts weir's probes
	all.check(t)
}
