package pause

import (
	"iter"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/host/proctable"
)

// A Job is the processes of one request. Its methods may be called on nil, and concurrently.
type Job struct {
	scheduler *Scheduler
	child     *process.Child
	changed   chan struct{}
	began     time.Time

	paused, ended, stopping atomic.Bool

	// The other fields are guarded by Scheduler.mu.
	processes       []proctable.Process // parents first
	mapped, written int64               // bytes
	size, peak      int64
	cpu             time.Duration
	// The size has grown to grownTo at grown, and hardly since then.
	grown   time.Time
	grownTo int64
}

// PausedChanged receives a value when the result of Paused may have changed.
func (j *Job) PausedChanged() <-chan struct{} {
	if j == nil {
		return nil
	}
	return j.changed
}

// Paused reports whether the job waits for its turn.
func (j *Job) Paused() bool { return j != nil && j.paused.Load() }

// Killed reports whether the job was killed because memory ran out.
func (j *Job) Killed() bool { return j != nil && j.ended.Load() }

// MarkStopping records that the job has received SIGTERM. If it is paused, it is continued unless memory is nearly used up.
func (j *Job) MarkStopping() {
	if j != nil {
		j.stopping.Store(true)
	}
}

// Done must be called when the processes have exited.
func (j *Job) Done() {
	if j != nil {
		j.scheduler.remove(j)
	}
}

const (
	// growthWindow is how long a job counts as growing after it has grown by a growthStepDivisor of its size.
	growthWindow      = time.Second
	growthStepDivisor = 32
)

func (j *Job) setSize(size int64, now time.Time) {
	j.size = size
	j.peak, j.grownTo = max(j.peak, j.size), min(j.grownTo, j.size)
	if j.size > j.grownTo+j.grownTo/growthStepDivisor {
		j.grown, j.grownTo = now, j.size
	}
}

func (j *Job) state(now time.Time) jobState {
	return jobState{
		size: j.size, growing: j.Paused() || now.Sub(j.grown) < growthWindow,
		age: now.Sub(j.began), paused: j.Paused(), stopping: j.stopping.Load() || j.child.Interrupted(),
	}
}

// signalOutsideGroup sends sig to the processes that have left the child's group, as the command of timeout(1) does. Their IDs
// are current only right after findProcesses.
func (j *Job) signalOutsideGroup(sig syscall.Signal, order iter.Seq2[int, proctable.Process]) {
	for _, p := range order {
		if p.Group != j.child.Pid() {
			_ = syscall.Kill(p.PID, sig) // fails if it has exited
		}
	}
}

// pause is repeated after each measurement, because a process may have started another one meanwhile.
func (j *Job) pause() {
	j.setPaused(true)
	_ = j.child.Signal(syscall.SIGSTOP)
	j.signalOutsideGroup(syscall.SIGSTOP, slices.All(j.processes))
}

// resume continues children before their parents, so that a shell does not see a stopped command.
func (j *Job) resume(now time.Time) {
	j.signalOutsideGroup(syscall.SIGCONT, slices.Backward(j.processes))
	_ = j.child.Signal(syscall.SIGCONT)
	j.grown = now
	j.setPaused(false)
}

func (j *Job) setPaused(paused bool) {
	j.paused.Store(paused)
	select {
	case j.changed <- struct{}{}:
	default:
	}
}

func (j *Job) kill() {
	j.ended.Store(true)
	j.peak += j.peak / 2 // it needed more than it got
	_ = j.child.Kill()
	j.signalOutsideGroup(syscall.SIGKILL, slices.All(j.processes))
}
