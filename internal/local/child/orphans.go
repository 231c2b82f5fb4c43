package child

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/local/program"
)

// After weir has been killed, each fwatchdog stops its handler as usual. The next weir waits for that, and signals only the
// processes that remain then, because many servers give up their save at a second signal.

// minOrphanStopTime is how long weir waits at least for the next replica of a killed weir to end.
const minOrphanStopTime = 2 * time.Minute

// orphanTimes returns how long a replica of a killed weir may take to stop, and a process that has lost its fwatchdog too. Their
// settings are not known, but are probably those of the present functions.
func orphanTimes(functions []*program.Definition) (stopTime, killGrace time.Duration) {
	stopTime = minOrphanStopTime
	killGrace = program.StopGraceMargin
	for _, d := range functions {
		stopTime = max(stopTime, d.Grace)
		killGrace = max(killGrace, d.KillGrace)
	}
	return stopTime, killGrace
}

// removeStaleDirectories removes the directories of killed instances, and ends their processes.
func removeStaleDirectories(parent string, functions []*program.Definition, log *slog.Logger, abort <-chan struct{}) {
	stopTime, killGrace := orphanTimes(functions)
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

// maxKillRounds limits how often removeDirectoryAndProcesses searches for processes, because they may fork meanwhile.
const maxKillRounds = 20

// environBelongsToDir reports whether an environment, whose variables follow zero bytes, is that of a fwatchdog or a handler
// whose directory is dir or inside it.
func environBelongsToDir(environ []byte, dir string) bool {
	has := func(name, end string) bool { return bytes.Contains(environ, []byte("\x00"+name+"="+dir+end)) }
	return has("TMPDIR", "/") || has("TMPDIR", "\x00") || has(program.ReplicaVariable, "/") || has(program.ReplicaVariable, "\x00")
}

// processExitPollInterval is how often removeDirectoryAndProcesses checks whether processes have ended.
const processExitPollInterval = 50 * time.Millisecond

// removeDirectoryAndProcesses removes a directory, and stops the processes that belong to it. After grace, or when abort is closed,
// it kills them.
func removeDirectoryAndProcesses(dir string, grace time.Duration, abort <-chan struct{}) (killed int) {
	left := signalProcesses(dir, unix.SIGTERM)
	for end := time.Now().Add(grace); left > 0 && time.Now().Before(end); left = signalProcesses(dir, 0) {
		select {
		case <-time.After(processExitPollInterval):
		case <-abort:
			end = time.Time{}
		}
	}
	for round := 0; left > 0 && round < maxKillRounds; round++ {
		left = signalProcesses(dir, unix.SIGKILL)
		killed = max(killed, left)
		time.Sleep(processExitPollInterval) // until they have released their files and ports
	}
	_ = os.RemoveAll(dir)
	return killed
}
