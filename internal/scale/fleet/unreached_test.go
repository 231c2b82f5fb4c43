package fleet

import (
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

func TestPodIsUnreachedOnlyWhileItIsReady(t *testing.T) {
	var allowed atomic.Bool
	testProber(t, func(string, int) (probeResult, time.Duration) {
		if allowed.Load() {
			return response(200, ""), 0
		}
		return probeResult{outcome: outcomeUnreachable, err: os.ErrDeadlineExceeded, timeout: true}, time.Second
	}, func(f *Fleet, _ *fakePods) {
		unreachedAfterMinute := func(ready bool) (Unreached, bool) {
			pod := podOf(1)
			pod.Ready = ready
			fn := functionOf(refOf(1), pod)
			fn.Kind = function.KindDeployment
			f.Put(fn)
			time.Sleep(time.Minute)
			return f.Get(refOf(1)).LongestUnreached()
		}
		if pod, found := unreachedAfterMinute(false); found {
			t.Errorf("before it is ready: %+v", pod)
		}
		if pod, found := unreachedAfterMinute(true); !found || pod.Refused || time.Since(pod.Since) > time.Minute {
			t.Errorf("while it is ready: %+v, %t", pod, found)
		}
		allowed.Store(true)
		if pod, found := unreachedAfterMinute(true); found {
			t.Errorf("after a connection: %+v", pod)
		}
	})
}
