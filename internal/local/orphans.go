package local

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// orphanStopTimeout is how long weir waits for the next sleeper of a killed weir to end.
const orphanStopTimeout = 2 * time.Minute

// awaitOrphanedSleepers waits while the sleepers of the killed weir with the directory dir save their data one after another; see
// contract.EnvReplica. It returns false if abort is closed first.
func awaitOrphanedSleepers(dir string, log *slog.Logger, abort <-chan struct{}) (finished bool) {
	left := countSavingReplicas(dir)
	if left > 0 {
		log.Info("waiting for the programs of a killed weir, which wake from hibernation one by one to save their data", "programs", left)
	}
	for moved := time.Now(); left > 0 && time.Since(moved) < orphanStopTimeout; {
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
