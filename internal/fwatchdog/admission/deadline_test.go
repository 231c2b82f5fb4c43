package admission

import (
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

func TestGuardsHandRequestsBack(t *testing.T) {
	gateway := http.Header{contract.HeaderStartTime: {"1"}}
	growing := http.Header{contract.HeaderStartTime: {"1"}, contract.HeaderRequeue: {"true"}}
	for _, c := range []struct {
		queue  int
		header http.Header
		length int64
		want   time.Duration
	}{
		{0, nil, 0, maxGuardWait},
		{0, gateway, 0, maxGatewayGuardWait},
		{0, gateway, -1, maxGuardWait},
		{5, gateway, 0, 0},
		{5, growing, 0, maxGatewayGuardWait},
		{5, growing, contract.StreamWindowSize + 1, 0},
	} {
		cfg := Config{MaxQueue: c.queue}
		if got := cfg.guardWaitLimit(&http.Request{Header: c.header, ContentLength: c.length}); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
