package local

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
)

// After weir has been killed, each fwatchdog stops its handler as usual. The next weir waits for that, and signals only the
// processes that remain then, because many servers give up their save at a second signal.

// minOrphanStopTime is how long weir waits at least for the next replica of a killed weir to end.
const minOrphanStopTime = 2 * time.Minute

// orphanTimes returns how long a replica of a killed weir may take to stop, and a process that has lost its fwatchdog too. Their
// settings are not known, but are probably those of the present functions.
func (p *Provider) orphanTimes() (stopTime, killGrace time.Duration) {
	stopTime = minOrphanStopTime
	killGrace = stopGraceMargin
	for _, d := range p.first.functions {
		stopTime = max(stopTime, d.grace)
		killGrace = max(killGrace, d.killGrace)
	}
	return stopTime, killGrace
}

// removeStaleDirectories removes the directories of killed instances, and ends their processes.
func (p *Provider) removeStaleDirectories(parent string, abort <-chan struct{}) {
	log := p.cfg.Log
	stopTime, killGrace := p.orphanTimes()
	dirs, _ := filepath.Glob(filepath.Join(parent, directoryPattern))
	for _, dir := range dirs {
		info, err := os.Lstat(dir)
		if err != nil || !info.IsDir() {
			continue
		}
		if stat, ok := info.Sys().(*syscall.Stat_t); !ok || int(stat.Uid) != os.Geteuid() {
			continue
		}
		lock, err := os.OpenFile(filepath.Join(dir, lockName), os.O_RDWR|syscall.O_NOFOLLOW, 0)
		if err != nil {
			// If it is empty, its instance was killed before it created the lock, or is about to
			// create it and then makes another directory. Otherwise it is not weir's.
			_ = unix.Rmdir(dir)
			continue
		}
		if unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil && awaitOrphanedReplicas(dir, stopTime, log, abort) {
			killed := removeDirectoryAndProcesses(dir, killGrace, abort)
			if killed > 0 {
				log.Warn("processes that a killed weir had left were killed after "+contract.SettingName("kill_grace")+", so unsaved data is lost", "after", killGrace)
			}
			log.Info("removed the temporary directory that a killed weir had left", "directory", dir, "processes", killed)
		}
		_ = lock.Close()
	}
}

// awaitOrphanedReplicas waits while the replicas of the killed weir with the directory dir save their data; see contract.EnvReplica.
// Sleepers do so one after another, so each has stopTime. It returns false if abort is closed first.
func awaitOrphanedReplicas(dir string, stopTime time.Duration, log *slog.Logger, abort <-chan struct{}) (finished bool) {
	left := countSavingReplicas(dir)
	if left > 0 {
		log.Warn("waiting for the programs of a killed weir, which save their data", "programs", left)
	}
	for moved := time.Now(); left > 0 && time.Since(moved) < stopTime; {
		select {
		case <-time.After(processExitPollInterval):
		case <-abort:
			return false
		}
		if now := countSavingReplicas(dir); now != left {
			left, moved = now, time.Now()
		}
	}
	return true
}

func countSavingReplicas(dir string) int {
	entries, _ := os.ReadDir(dir)
	return len(slices.DeleteFunc(entries, func(e os.DirEntry) bool { return !e.IsDir() || !isLocked(filepath.Join(dir, e.Name())) }))
}

func isLocked(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	return unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB) == unix.EWOULDBLOCK
}
