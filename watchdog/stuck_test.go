package watchdog

import (
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

//test:slow
func TestStuck(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		env, request string
		n, health    int
	}{
		"only timeouts":              {"max_inflight=0", rawGet("/hang"), 2, 503},
		"a single timeout":           {"max_inflight=0", rawGet("/hang"), 1, 200},
		"a timeout in the only slot": {"max_inflight=1", rawGet("/hang"), 1, 503},
		"timeouts of the client":     {"exec_timeout=1h", rawGet("/hang", "X-Timeout: 20ms"), 3, 200},
		"uploads that stall":         {"max_inflight=0", "POST /hang HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\npart", 3, 200},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startStubborn(t, "tcp", "stuck_timeout=1ns", "exec_timeout=300ms", c.env)
			s.until("the handler serves", func() bool { return !s.supervisor.BlocksRequests() })
			for range c.n {
				s.wantStatus(s.send(c.request), 504)
			}
			s.until("the verdict is right", func() bool { return (s.probes.stuckReason() == "") == (c.health == 200) })
			s.wantStatus(s.send(rawGet(contract.HealthPath)), c.health)
		})
	}
}

func TestStuckBehindImpatientClientsUntilItAnswers(t *testing.T) {
	t.Parallel()
	s := startStubborn(t, "tcp", "stuck_timeout=1ns", "exec_timeout=1s")
	s.leave(rawGet("/hang"))
	s.leave(rawGet("/hang"))
	s.until("it is stuck", func() bool { return s.probes.stuckReason() != "" })
	s.wantStatus(s.send(rawGet("/")), 200)
	s.until("it is alive", func() bool { return s.probes.stuckReason() == "" })
}
