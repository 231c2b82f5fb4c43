package fleet

import (
	"log/slog"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
)

func TestSilentLocalReplicaHasNotStarted(t *testing.T) {
	for kind, want := range map[string]PodState{function.KindProcess: PodStarting, function.KindDeployment: PodStarted} {
		f := New(Config{})
		f.Put(&function.Function{Kind: kind, Pods: []function.Pod{{UID: "1", Addr: "127.0.0.1:1", Ready: true}}})
		pod := f.Get(function.Ref{}).Pods()[0]
		prober := &Prober{Log: slog.New(slog.DiscardHandler)}
		prober.updateStatus(pod, probeResult{outcome: outcomeNoResponse, failures: assumeNoWatchdogAfter})
		if got := pod.State(); got != want {
			t.Errorf("%s: got %v, want %v", kind, got, want)
		}
	}
}
