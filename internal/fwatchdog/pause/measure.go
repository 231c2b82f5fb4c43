package pause

import (
	"cmp"
	"os"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

// findProcesses gives each job the members of its process group, and their descendants. A paused job keeps those that have lost their parent since.
func findProcesses(jobs []*Job) {
	owners := make(map[int]*Job, len(jobs)) // by the ID of a group or process
	for _, j := range jobs {
		for _, p := range j.processes {
			if j.Paused() { // so they cannot have exited
				owners[p.PID] = j
			}
		}
		j.processes, owners[j.child.Pid()] = j.processes[:0], j
	}
	for _, p := range proctable.DescendantsOf(os.Getpid()) {
		if j := cmp.Or(owners[p.Group], owners[p.Parent], owners[p.PID]); j != nil {
			j.processes, owners[p.PID] = append(j.processes, p), j
		}
	}
}

// measureJobMemory updates the sizes of the jobs. used is all memory in use, and added is the part that was free without requests.
func measureJobMemory(jobs []*Job, used, added int64, now time.Time) {
	findProcesses(jobs)
	var mapped, written int64
	for _, j := range jobs {
		j.mapped, j.written, j.cpu = 0, 0, 0
		for _, p := range j.processes {
			j.mapped += p.MemoryBytes()
			j.written += int64(p.BytesWritten())
			j.cpu += p.CPU
		}
		mapped, written = mapped+j.mapped, written+j.written
	}
	// Processes that share pages all count them.
	mappedShare := min(1, float64(used)/float64(max(1, mapped)))
	// No process shows files in a tmpfs, or buffered output. They belong to those that have written.
	writtenShare := min(1, float64(max(0, added-mapped))/float64(max(1, written)))
	for _, j := range jobs {
		j.setSize(int64(mappedShare*float64(j.mapped)+writtenShare*float64(j.written)), now)
	}
}
