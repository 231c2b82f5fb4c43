package proctable

import (
	"cmp"
	"os"
)

// Tree returns pid and its descendants, if they run.
func Tree(pid int) []Process {
	root, runs := readProc(pid)
	if !runs {
		return nil
	}
	return append(WithDescendants(DescendantsOf(pid), func(p Process) bool { return p.Parent == pid }), root)
}

// TotalMemoryBytes is the sum of Process.MemoryBytes, except that pages count once if a process shares them with its forks.
func TotalMemoryBytes(all []Process) (total int64) {
	shares := map[int]bool{}
	for _, p := range all {
		if p.Forked {
			shares[p.PID], shares[p.Parent] = true, true
		}
	}
	for _, p := range all {
		var share int64
		if shares[p.PID] { // the kernel visits each page for this file
			text, _ := os.ReadFile(ProcPath(p.PID, "smaps_rollup"))
			share = int64(numberAfterKey(text, "\nPss_Anon:")+numberAfterKey(text, "\nPss_Shmem:")) << 10
		}
		total += cmp.Or(share, p.MemoryBytes())
	}
	return total
}
