package turns

import (
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/process"
	"github.com/weir-run/weir/internal/proctable"
)

// A Job is the processes of one request. Its methods may be called on nil, and concurrently.
type Job struct {
	scheduler *Scheduler
	child     *process.Child
	changed   chan struct{}

	paused, ended, stopping atomic.Bool

	// The other fields are guarded by Scheduler.mu.
	size, peak int64
	cpu        time.Duration
	// The size has grown to grownTo at grown, and hardly since then.
	grown   time.Time
	grownTo int64
	stopped []int // the paused processes outside of the child's group
}

// Changed receives a value when the result of Paused may have changed.
func (j *Job) Changed() <-chan struct{} {
	if j == nil {
		return nil
	}
	return j.changed
}

// Paused reports whether the job waits for its turn.
func (j *Job) Paused() bool { return j != nil && j.paused.Load() }

// Ended reports whether the job was killed because memory ran out.
func (j *Job) Ended() bool { return j != nil && j.ended.Load() }

// Stopping records that the job has received SIGTERM. If it is paused, it is continued unless memory is nearly used up.
func (j *Job) Stopping() {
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
	// maxProcesses and maxThreads limit the search for the processes of a job.
	maxProcesses = 256
	maxThreads   = 1024
	// growthTime is how long a job counts as growing after it has grown by a growthStep of its size.
	growthTime = time.Second
	growthStep = 32
)

// processes returns the child and its descendants, parents first.
func (j *Job) processes() (found []proctable.Process) {
	select {
	case <-j.child.Done():
		return nil // its ID may be that of another process
	default:
	}
	for _, pid := range proctable.Descendants(os.DirFS("/"), j.child.Pid(), maxProcesses, maxThreads) {
		if p, ok := proctable.Read(pid); ok {
			found = append(found, p)
		}
	}
	return found
}

func (j *Job) measure(now time.Time) {
	if j.Paused() {
		return
	}
	j.size, j.cpu = 0, 0
	for _, p := range j.processes() {
		j.size += p.PrivateMemory()
		j.cpu += p.CPU
	}
	j.peak, j.grownTo = max(j.peak, j.size), min(j.grownTo, j.size)
	if j.size > j.grownTo+j.grownTo/growthStep {
		j.grown, j.grownTo = now, j.size
	}
}

func (j *Job) state(now time.Time) state {
	return state{
		size: j.size, growing: j.Paused() || now.Sub(j.grown) < growthTime,
		paused: j.Paused(), stopping: j.stopping.Load() || j.child.Interrupted(),
	}
}

// signal sends sig to the child's group, and then to the descendants that have left it, as the command of timeout(1)
// does. It returns those.
func (j *Job) signal(sig syscall.Signal) (others []int) {
	_ = j.child.Signal(sig) // fails if the group has exited
	for _, p := range j.processes() {
		if p.Group != j.child.Pid() && syscall.Kill(p.PID, sig) == nil {
			others = append(others, p.PID)
		}
	}
	return others
}

func (j *Job) pause() {
	j.setPaused(true)
	j.stopped = j.signal(syscall.SIGSTOP)
}

// resume continues children before their parents, so that a shell does not see a stopped command.
func (j *Job) resume(now time.Time) {
	for _, pid := range slices.Backward(j.stopped) {
		_ = syscall.Kill(pid, syscall.SIGCONT)
	}
	_ = j.child.Signal(syscall.SIGCONT)
	j.stopped, j.grown = nil, now
	j.setPaused(false)
}

func (j *Job) setPaused(paused bool) {
	j.paused.Store(paused)
	select {
	case j.changed <- struct{}{}:
	default:
	}
}

// end kills the processes. It stops them first, because those without a parent cannot be found.
func (j *Job) end() {
	j.ended.Store(true)
	for _, pid := range j.signal(syscall.SIGSTOP) {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	_ = j.child.Kill()
}
