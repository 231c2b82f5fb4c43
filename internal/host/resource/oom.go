package resource

import (
	"io/fs"
	"sync"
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
	file := "/memory.oom_control"
	if k.cgroup.v2 {
		file = "/memory.events"
	}
	for _, dir := range k.cgroup.dirs { // the innermost one that has the controller
		if text, err := k.cgroup.readFile(dir + file); err == nil {
			total, _ := statField(text, "oom_kill")
			left = total - min(total, k.claimed)
			break
		}
	}
	taken = min(left, limit)
	k.claimed += taken
	return taken, left - taken
}
