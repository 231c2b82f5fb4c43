package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/weir-run/weir/internal/base/function"
)

// exitCodeSIGTERM is the exit code of a process that SIGTERM has ended.
const exitCodeSIGTERM = 143

// oomKillTime returns when the kernel has last ended a container for lack of memory, or the zero time. Runtimes also
// report a regular stop as OOMKilled if any process of the container was killed before.
func oomKillTime(c *corev1.ContainerStatus) time.Time {
	for _, end := range []*corev1.ContainerStateTerminated{c.State.Terminated, c.LastTerminationState.Terminated} {
		if end != nil && end.Reason == "OOMKilled" && end.ExitCode != 0 && end.ExitCode != exitCodeSIGTERM {
			return end.FinishedAt.UTC()
		}
	}
	return time.Time{}
}

// LastOOMKill returns the last kill of the function's container.
func (p *Pod) LastOOMKill() function.OOMKill {
	if p.Info.OOMKilled.IsZero() {
		return function.OOMKill{}
	}
	return function.OOMKill{At: p.Info.OOMKilled, Pod: p.Info.Name, MaxInflight: p.Info.MaxInflight}
}
