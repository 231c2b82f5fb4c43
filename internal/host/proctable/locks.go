package proctable

import (
	"math"
	"os"
	"strconv"
	"strings"
)

// Lock is a lock of flock(2) or fcntl(2).
type Lock struct {
	File        string // its device and inode
	Exclusive   bool
	First, Last int64 // byte
	// Descriptor tells a lock that is held from an equal one before it, if the file was opened again in between.
	Descriptor string
}

// HeldLocks returns the locks of the processes, each with the path of its file.
func HeldLocks(all []Process) (pathByLock map[Lock]string) {
	held := map[Lock]string{}
	for _, p := range all {
		for _, fd := range fileNames(ProcPath(p.PID, "fd")) {
			path, _ := os.Readlink(ProcPath(p.PID, "fd/"+fd))
			if !strings.HasPrefix(path, "/") {
				continue
			}
			info, _ := os.ReadFile(ProcPath(p.PID, "fdinfo/"+fd))
			for line := range strings.Lines(string(info)) {
				if lock, _, ok := parseLock(line); ok {
					lock.Descriptor = fd
					held[lock] = path
				}
			}
		}
	}
	return held
}

// AwaitedLocks returns the locks for which processes are blocked, except for these. It delays all locking on the
// machine for a moment.
func AwaitedLocks(except []Process) (awaited []Lock) {
	table, _ := os.ReadFile("/proc/locks")
	for line := range strings.Lines(string(table)) {
		_, request, _ := strings.Cut(line, "->")
		if lock, pid, ok := parseLock(request); ok && !Contains(except, pid) {
			awaited = append(awaited, lock)
		}
	}
	return awaited
}

// parseLock reads a line that ends like "ADVISORY WRITE 359 00:13:11691 0 EOF". See proc_locks(5).
func parseLock(line string) (lock Lock, pid int, ok bool) {
	_, rest, _ := strings.Cut(line, " ADVISORY ")
	f := strings.Fields(rest)
	if len(f) != 5 {
		return Lock{}, 0, false
	}
	lock = Lock{File: f[2], Exclusive: f[0] == "WRITE", Last: math.MaxInt64}
	pid, _ = strconv.Atoi(f[1])
	lock.First, _ = strconv.ParseInt(f[3], 10, 64)
	if f[4] != "EOF" {
		lock.Last, _ = strconv.ParseInt(f[4], 10, 64)
	}
	return lock, pid, true
}
