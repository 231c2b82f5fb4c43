package capacity

import (
	"maps"
	"slices"
)

// A sleeper keeps its fwatchdog, and a file if it hibernates. To free these, it is stopped.

func usedBytes(r *replicaEntry) int64   { return r.Used }
func storedBytes(r *replicaEntry) int64 { return r.Stored }

func sum(all []*replicaEntry, size func(*replicaEntry) int64) (total int64) {
	for _, r := range all {
		total += size(r)
	}
	return total
}

// memoryShortfall returns how much r lacks even if all functions sleep that may.
func (p *plan) memoryShortfall(r *replicaEntry, b memoryBudget) int64 {
	return p.expectedGrowth(r) + p.reserve/4 - b.ever - p.Swap
}

// stoppableSleepers returns the sleepers that stop or may be stopped, and that can get the memory to save.
func (p *plan) stoppableSleepers(b memoryBudget) []*replicaEntry {
	return p.filter(func(r *replicaEntry) bool {
		if r.Phase != PhaseAsleep || r.Stored > 0 && p.memoryShortfall(r, b) > 0 {
			return false
		}
		awake := func(other *replicaEntry) bool { return other.Function == r.Function && other.Phase != PhaseAsleep }
		return r.Stopping || r.Preemptible && !r.InUse && !r.Needed && !r.Waits && !slices.ContainsFunc(p.all, awake)
	})
}

// stopOldestSleepers stops sleepers for w, until those that stop have the missing size together.
func (p *plan) stopOldestSleepers(sleepers []*replicaEntry, missing int64, size func(*replicaEntry) int64, w *replicaEntry, shortage Shortage) {
	for _, r := range sleepers {
		if r.Stopping {
			missing -= size(r)
		}
	}
	for _, r := range sleepers {
		if missing > 0 && !r.Stopping {
			p.addStep(ActionStop, r, w, shortage)
			r.Stopping = true
			missing -= size(r)
		}
	}
}

// stopSleepersFor stops sleepers if w fits only without them, and reports whether it has to wait for that.
func (p *plan) stopSleepersFor(w *replicaEntry, b memoryBudget) (mustWait bool) {
	missing := p.memoryShortfall(w, b)
	if missing <= 0 {
		return false
	}
	sleepers := slices.DeleteFunc(p.stoppableSleepers(b), func(r *replicaEntry) bool { return r == w })
	if len(sleepers) == 0 || p.expectedGrowth(w) > b.ever+p.Swap+sum(sleepers, usedBytes) {
		return false
	}
	p.stopOldestSleepers(sleepers, missing-p.unseen, usedBytes, w, ShortageMemory)
	return true
}

// limitSleeperMemory stops the sleepers beyond their share, if memory is short.
func (p *plan) limitSleeperMemory() {
	inUse := p.filter(func(r *replicaEntry) bool { return r.InUse && !r.Extra })
	if len(inUse) == 0 || len(p.claims) == 0 && p.Free >= p.reserve {
		return
	}
	p.claims = nil // a sleeper that stops comes before them
	p.stopSurplusSleepers(inUse[0])
}

// stopSurplusSleepers stops sleepers for w while all together have more than their share, and reports whether any stop.
func (p *plan) stopSurplusSleepers(w *replicaEntry) (anyStopped bool) {
	all := p.filter(func(r *replicaEntry) bool { return r.Phase == PhaseAsleep })
	surplus := sum(all, usedBytes) - (p.total+p.unseen)/sleeperMemoryDivisor
	if surplus <= 0 {
		return false
	}
	sleepers := p.stoppableSleepers(p.memoryBudget())
	p.stopOldestSleepers(sleepers, surplus, usedBytes, w, ShortageMemory)
	return len(sleepers) > 0
}

// freeDiskSpace stops sleepers whose files would keep a program that is awake from hibernating.
func (p *plan) freeDiskSpace() {
	for _, disk := range slices.Sorted(maps.Keys(p.Disks)) {
		awake := p.filter(func(r *replicaEntry) bool { return r.Disk == disk && r.Phase == PhaseRunning })
		changes := func(r *replicaEntry) bool { return r.Disk == disk && (r.Phase == PhaseStopping || r.Stopping) } // its file grows or goes
		if len(awake) == 0 || slices.ContainsFunc(p.all, changes) {
			continue
		}
		largest := slices.MaxFunc(awake, compareUsedMemory)
		missing := largest.Used - p.Disks[disk]
		if missing <= 0 {
			continue
		}
		sleepers := slices.DeleteFunc(p.stoppableSleepers(p.memoryBudget()), func(r *replicaEntry) bool { return r.Disk != disk || r.Stored == 0 })
		if missing <= sum(sleepers, storedBytes) {
			p.stopOldestSleepers(sleepers, missing, storedBytes, largest, ShortageDisk)
		}
	}
}
