package watchdog

import (
	"testing"
	"time"
)

// The wait for a load balancer is part of the time that light requests and event streams have at a stop.
//
//test:slow
func TestShorterStopCutsNoRunningRequest(t *testing.T) {
	t.Parallel()
	for name, path := range map[string]string{"a light request": "/job", "an event stream": "/stream"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startStubborn(t, "tcp", "healthcheck_interval=", "light_requests=/job")
			s.send(rawGet(path))
			s.until("the request runs", func() bool { return s.started.Load() == 1 })
			began := time.Now()
			s.balancer.lastProbe.Store(nil) // of the start
			s.shutDown()
			s.until("the port closes", func() bool { return !s.server.Accepting() })
			if took := time.Since(began); took < maxDefaultHealthcheckInterval {
				t.Errorf("the port has closed after %s", took)
			}
		})
	}
}
