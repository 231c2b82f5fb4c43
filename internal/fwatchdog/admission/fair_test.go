package admission

import (
	"testing"
	"testing/synctest"

	"github.com/weir-run/weir/internal/fwatchdog/guard"
)

func TestIneffectiveFairQueueIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Config{MaxInflight: 1, FairQueue: "Misspelled"}, guard.New(guard.Config{}))
		noClients, noQueue := 0, 0
		c.OnNoClients, c.OnNoQueue = func(int) { noClients++ }, func() { noQueue++ }
		for range 3 * enoughAnonymous {
			send(t, c, Limited)
		}
		if noClients != 1 || noQueue != 1 {
			t.Errorf("%d reports of the header, %d of the queue", noClients, noQueue)
		}
	})
}
