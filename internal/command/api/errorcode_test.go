package api

import (
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/fleettest"
)

// TestErrorCodes spells the codes out, because command lines of other versions read them.
func TestErrorCodes(t *testing.T) {
	t.Parallel()
	plain := newAPIFixture(t, nil)
	paused := fleettest.NewFunction("paused", 0, 0)
	paused.Namespace, paused.Spec.Stopped = "fn", true
	plain.fleet.Put(paused)
	queued, async := newAsyncFixture(t, nil)
	async.fail(storage.ErrNotFound)
	for _, c := range []struct {
		api                *apiFixture
		method, path, body string
		status             int
		code               string
	}{
		{plain, "POST", "/wake-function/paused", "", 503, "stopped"},
		{plain, "POST", "/system/scale-function/paused", `{"replicas":1}`, 409, "stopped"},
		{plain, "POST", "/async-function/echo", "", 503, "no_queue"},
		{plain, "GET", "/system/dead-letters", "", 503, "no_queue"},
		{queued, "DELETE", "/system/dead-letters/" + fakeID.String(), "", 404, "no_dead_letter"},
		{queued, "GET", "/async-call/" + fakeID.String(), "", 404, "not_found"},
	} {
		rec := c.api.request(c.method, c.path, c.body, withPassword)
		if code := rec.Header().Get("X-Weir-Error"); rec.Code != c.status || code != c.code {
			t.Errorf("%s %s: status %d with code %q, want %d with %q", c.method, c.path, rec.Code, code, c.status, c.code)
		}
	}
}
