package resource

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"

	"github.com/weir-run/weir/internal/host/proctable"
)

// OOMKills counts the processes in the cgroup of this process that the kernel has killed for lack of memory. The
// kernel does not say which they were, so each kill can be claimed once. It is safe for concurrent use.
type OOMKills struct {
	mu      sync.Mutex
	cgroup  cgroup
	claimed uint64
}

// NewOOMKills counts from now on. Without a memory cgroup, there are no kills.
func NewOOMKills() *OOMKills { return newOOMKills(newHostFS()) }

func newOOMKills(root fs.FS) *OOMKills {
	k := &OOMKills{cgroup: cgroup{fileReader: fileReader{root: root}, controller: "memory"}}
	_ = k.cgroup.locate()
	k.TakeUnattributed(^uint64(0))
	return k
}

// TakeUnattributed takes up to limit of the kills that nobody has claimed, and returns their number. With 0, it takes none.
// left is the number of the others.
func (k *OOMKills) TakeUnattributed(limit uint64) (taken, left uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	total, _ := k.readTotal()
	left = total - min(total, k.claimed)
	taken = min(left, limit)
	k.claimed += taken
	return taken, left - taken
}

// readTotal returns the kernel's count, which gVisor does not have. The caller holds mu.
func (k *OOMKills) readTotal() (total uint64, ok bool) {
	file := "/memory.oom_control"
	if k.cgroup.v2 {
		file = "/memory.events"
	}
	for _, dir := range k.cgroup.dirs { // the innermost one that has the controller
		if text, err := k.cgroup.readFile(dir + file); err == nil {
			return statField(text, "oom_kill")
		}
	}
	return 0, false
}

// MayHitSelf reports whether an OOM kill could end this process now. It is false if the kernel would kill only another process.
func (k *OOMKills) MayHitSelf() bool {
	if !k.hitsSingleProcesses() {
		return true
	}
	self := readOOMRank(os.Getpid())
	others := proctable.Descendants(os.DirFS("/"), os.Getpid(), maxRankedTasks, maxRankedTasks)[1:]
	return !slices.ContainsFunc(others, func(pid int) bool {
		other := readOOMRank(pid)
		return other.residentKiB > self.residentKiB && other.adjustment >= self.adjustment
	})
}

// hitsSingleProcesses is false with memory.oom.group, and in a sandbox that its host kills as a whole.
func (k *OOMKills) hitsSingleProcesses() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, isCounted := k.readTotal()
	return isCounted && !slices.ContainsFunc(k.cgroup.dirs, func(dir string) bool {
		text, _ := k.cgroup.readFile(dir + "/memory.oom.group")
		return bytes.HasPrefix(text, []byte("1"))
	})
}

// maxRankedTasks bounds the search for a larger process.
const maxRankedTasks = 256

// oomRank is what the kernel chooses its victim by. The file oom_score is too coarse: it counts in thousandths of the machine's memory.
type oomRank struct{ residentKiB, adjustment int }

func readOOMRank(pid int) (r oomRank) {
	_, _ = fmt.Sscan(proctable.ReadStatus(pid)["VmRSS"], &r.residentKiB)
	text, _ := os.ReadFile(proctable.ProcPath(pid, "oom_score_adj"))
	_, _ = fmt.Sscan(string(text), &r.adjustment)
	return r
}
