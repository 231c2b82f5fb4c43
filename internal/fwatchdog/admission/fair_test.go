package admission

import (
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/weir-run/weir/internal/fwatchdog/guard"
)

func TestIneffectiveFairQueueIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(Config{MaxInflight: 1, FairQueue: "Misspelled"}, guard.New(guard.Config{}))
		noClients, noQueue := 0, 0
		c.OnNoClients, c.OnNoQueue = func(int) { noClients++ }, func() { noQueue++ }
		for range 3 * missingHeaderWarnThreshold {
			send(t, c, ClassRegular)
		}
		if noClients != 1 || noQueue != 1 {
			t.Errorf("%d reports of the header, %d of the queue", noClients, noQueue)
		}
	})
}

func TestProxyAsTheOnlyClientIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		headers []string
		want    int
	}{
		"a balancer adds its address": {[]string{"10.0.0.1, 10.9.9.9", "10.0.0.2, 10.9.9.9"}, 1},
		"one client":                  {[]string{"10.0.0.1:1", "10.0.0.1:2"}, 0},
		"one of several is a proxy":   {[]string{"10.0.0.1, 10.9.9.9", "10.0.0.2, 10.9.9.9", "10.0.0.3"}, 0},
	} {
		controller, reports := New(Config{MaxInflight: 1, FairQueue: "X-Forwarded-For"}, guard.New(guard.Config{})), 0
		controller.OnOneClient = func() { reports++ }
		for i := range 10 * behindProxyWarnThreshold {
			r := httptest.NewRequest("GET", "/", nil)
			r.Header.Set("X-Forwarded-For", c.headers[i%len(c.headers)])
			controller.identifyClient(&Ticket{request: r})
		}
		if reports != c.want {
			t.Errorf("%s: %d reports, want %d", name, reports, c.want)
		}
	}
}
