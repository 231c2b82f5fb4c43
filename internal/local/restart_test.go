package local

import (
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

//test:slow
func TestOnlyAReplicaThatHasServedReturnsAtOnce(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions:\n  f:\n    fprocess: cat\n").open()
	s.scale("f", 1)
	for i, delay := range []string{"100ms", "1s", "100ms"} {
		s.get(s.waitReplicas("f", 1)[0].Addr, "/_/ready")
		if delay == "100ms" {
			s.fleet.Get(ref("f")).Pods()[0].MarkServed()
		}
		kill(t, s.watchdogPIDs("f")[0])
		var delays []string
		programtest.Eventually(t, "the exit is logged", func() bool {
			delays = strings.Split(s.log.String(), "the next one starts in ")[1:]
			return len(delays) > i
		})
		if !strings.HasPrefix(delays[i], delay) {
			t.Fatalf("exit %d: the next one starts in %.5s, want %s", i+1, delays[i], delay)
		}
	}
}
