// Package scrapetest provides pods whose metrics tests can read.
package scrapetest

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/watchdog"
)

// PodAt returns a pod with the given metrics address.
func PodAt(metrics string) *fleet.Pod {
	f := fleet.New(fleet.Config{})
	ref := function.Ref{Name: "f", Namespace: "ns"}
	f.Put(&function.Function{Ref: ref, Pods: []function.Pod{{Name: "f-1", UID: "1", MetricsAddr: metrics}}})
	return f.Get(ref).Pods()[0]
}

// Serve runs a real watchdog with a handler, and returns the addresses of the function
// and of its metrics.
func Serve(t *testing.T, maxInflight int, h http.HandlerFunc) (address, metrics string) {
	t.Helper()
	cfg := watchdog.DefaultConfig(watchdog.ModeInproc)
	cfg.Port, cfg.MetricsPort, cfg.Handler, cfg.MaxInflight = 0, 0, h, maxInflight
	cfg.SuppressLock, cfg.HealthcheckInterval = true, 0
	w, err := watchdog.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Listen(); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan error, 1)
	go func() { stopped <- w.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-stopped; err != nil {
			t.Error(err)
		}
		_ = w.Close()
	})
	at := func(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
	return at(w.Port()), at(w.MetricsPort())
}
