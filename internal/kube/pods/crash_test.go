package pods

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestCrashLoopBeginsWithTheSecondCrash(t *testing.T) {
	ended := func(code int32, ran time.Duration) corev1.ContainerState {
		start := time.Now()
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code, StartedAt: metav1.NewTime(start), FinishedAt: metav1.NewTime(start.Add(ran))}}
	}
	running := corev1.ContainerState{Running: new(corev1.ContainerStateRunning)}
	waiting := corev1.ContainerState{Waiting: new(corev1.ContainerStateWaiting)}
	crashed := ended(1, 8*time.Second)
	for name, c := range map[string]struct {
		state, last corev1.ContainerState
		restarts    int32
		want        time.Duration
	}{
		"first run":         {state: running},
		"first crash":       {state: crashed},
		"second run":        {state: running, last: crashed, restarts: 1},
		"second crash":      {state: crashed, last: crashed, restarts: 1, want: 8 * time.Second},
		"back-off":          {state: waiting, last: crashed, restarts: 1, want: 8 * time.Second},
		"third run":         {state: running, last: crashed, restarts: 2, want: 8 * time.Second},
		"within one second": {state: running, last: ended(1, 0), restarts: 2, want: time.Second},
		"once a day":        {state: running, last: ended(1, 24*time.Hour), restarts: 9},
		"regular exits":     {state: running, last: ended(0, time.Minute), restarts: 9},
	} {
		status := corev1.ContainerStatus{State: c.state, LastTerminationState: c.last, RestartCount: c.restarts}
		if got := time.Duration(crashLoopOf(&status).Seconds) * time.Second; got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
