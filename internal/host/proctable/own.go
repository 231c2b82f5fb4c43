package proctable

import (
	"os"
	"slices"
)

// SelectOwnDescendants is Select among the processes that this one has started, directly or not. It also offers others if orphans
// leave this process's tree, and to PID 1, for which the whole table is the shorter way.
func SelectOwnDescendants(selected func(pid int) bool) []Process {
	self := os.Getpid()
	if self == 1 || !isSubreaper() {
		return Select(selected)
	}
	// A process that exits during a walk can hide its children and a sibling from that walk.
	first, _ := walkDescendants(self)
	second, complete := walkDescendants(self)
	if !complete {
		return Select(selected)
	}
	pids := append(first, second...)
	slices.Sort(pids)
	return readSelected(slices.Compact(pids), selected)
}

// OwnDescendants returns all that SelectOwnDescendants offers.
func OwnDescendants() []Process { return SelectOwnDescendants(anyProcess) }
