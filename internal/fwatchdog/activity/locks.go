package activity

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

// The kernel does not tell whether a lock is for a transaction or for the life of its process. One that the handler had
// when it began to serve is taken to be for life. Any other counts as a transaction for up to maxTransactionTime: it may
// still be that of a database that the first request has opened.
const maxTransactionTime = 10 * time.Minute

// The bytes that SQLite locks: in a database, and in the file NAME-shm of its WAL mode.
const (
	sqlitePendingByte, sqliteReservedByte = 1 << 30, 1<<30 + 1
	walWriteLockByte, walOpenLockByte     = 120, 128
)

// Locks follows the file locks of one start of a handler. Its methods also work for nil, which has none.
type Locks struct {
	held map[proctable.Lock]heldLock
}

type heldLock struct {
	path  string
	since time.Time // zero if it has been held since the start
}

// WatchLocks must be called before the handler's first request.
func WatchLocks(processes []proctable.Process) *Locks {
	l := &Locks{}
	l.read(processes, time.Time{})
	return l
}

func (l *Locks) update(processes []proctable.Process) {
	if l != nil {
		l.read(processes, time.Now())
	}
}

// read gives the time since to the locks that are new.
func (l *Locks) read(processes []proctable.Process, since time.Time) {
	paths := proctable.HeldLocks(processes)
	dropIdleWALLocks(paths)
	held := map[proctable.Lock]heldLock{}
	for lock, path := range paths {
		held[lock] = cmp.Or(l.held[lock], heldLock{path, since})
	}
	l.held = held
}

// dropIdleWALLocks removes the two shared locks of an open SQLite database in WAL mode, which are in nobody's way.
func dropIdleWALLocks(paths map[proctable.Lock]string) {
	databases := map[string]bool{}
	for _, path := range paths {
		if database, ok := strings.CutSuffix(path, "-shm"); ok {
			databases[database] = true
		}
	}
	maps.DeleteFunc(paths, func(lock proctable.Lock, path string) bool {
		return !lock.Exclusive && (databases[path] || lock.First == walOpenLockByte && lock.Last == walOpenLockByte)
	})
}

// isSQLiteWrite reports whether SQLite holds the lock only during a write transaction. That is not so for its exclusive
// lock on a database, which locking_mode=EXCLUSIVE keeps.
func isSQLiteWrite(lock proctable.Lock) bool {
	within := func(first, last int64) bool { return lock.First >= first && lock.Last <= last }
	return lock.Exclusive && (within(sqlitePendingByte, sqliteReservedByte) || within(walWriteLockByte, walOpenLockByte))
}

// fileInTransaction returns the file of a transaction, or "".
func (l *Locks) fileInTransaction() (path string) {
	if l == nil {
		return ""
	}
	for lock, held := range l.held {
		if isSQLiteWrite(lock) || time.Since(held.since) < maxTransactionTime {
			return held.path
		}
	}
	return ""
}

// contendedFile returns a file for whose lock another program is blocked, or "".
func (l *Locks) contendedFile(processes []proctable.Process) (path string) {
	if l == nil || len(l.held) == 0 {
		return ""
	}
	for _, wanted := range proctable.AwaitedLocks(processes) {
		for lock, held := range l.held {
			if wanted.File == lock.File && wanted.First <= lock.Last && lock.First <= wanted.Last {
				return held.path
			}
		}
	}
	return ""
}

func (l *Locks) busyReason(processes []proctable.Process) BusyReason {
	if path := l.fileInTransaction(); path != "" {
		return BusyReason{BusyKindLock, fmt.Sprintf("it holds a lock on %q, and may be in a transaction", path)}
	}
	if path := l.contendedFile(processes); path != "" {
		return BusyReason{BusyKindLock, fmt.Sprintf("another program waits for its lock on %q", path)}
	}
	return BusyReason{}
}
