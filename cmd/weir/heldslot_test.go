package main_test

import (
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

//test:slow
func TestCallThatHasTimedOutIsRetriedWhenItsSlotIsFree(t *testing.T) {
	c := startHeldCall(t, []string{"max_inflight: 2", "hide_disconnect: true", "WATCHDOG_EXEC_TIMEOUT: 3s"}, `weir/retry-min-wait: "50ms"`)
	c.waitCall(c.id, "waits", func(call storage.Call) bool { return strings.Contains(call.Reason, "still holds its slot") })
	c.release()
	if call := c.waitEnded(c.id); call.State != storage.StateSucceeded || call.Attempts != 2 {
		t.Errorf("%+v", call)
	}
}
