package gateway

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

// TestTimeoutNamesThePort: the pod is ready for Kubernetes, but listens on another port.
func TestTimeoutNamesThePort(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.HoldTime = 50 * time.Millisecond })
	port := programtest.FreePort(t)
	s.put("f", 1, function.Pod{Name: "p", UID: "p", Ready: true, Addr: fmt.Sprintf("127.0.0.1:%d", port)})
	res := s.mustSend("GET", "/f/request", nil)
	if res.code != 503 || !strings.Contains(res.body, fmt.Sprintf("tried port %d", port)) || strings.Contains(res.body, "127.0.0.1") {
		t.Errorf("%+v, expected the port without the address", res)
	}
}
