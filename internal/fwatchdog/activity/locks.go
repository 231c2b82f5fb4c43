package activity

import (
	"fmt"
	"maps"
	"math"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

// The kernel does not tell whether a lock is for a transaction or for the life of its process. So a lock counts as a
// transaction until it has been held for some time, which depends on what is known about it.
const (
	// unknownTime is for a lock that is taken for the first time. It may be that of a database that is opened late.
	unknownTime = 15 * time.Second
	// likelyTime is for a lock that has been released before, or that nearly always is.
	likelyTime = 10 * time.Minute
	forever    = time.Duration(math.MaxInt64)

	// maxReleased limits the memory for programs that lock ever new files.
	maxReleased = 1000
)

// The bytes that SQLite locks: in a database, and in the file NAME-shm of its WAL mode.
const (
	sqlitePending, sqliteLast = 1 << 30, 1<<30 + 511
	walWriter, walOpen        = 120, 128
)

// Locks follows the file locks of one start of a handler. Its methods also work for nil, which has none.
type Locks struct {
	held     map[proctable.Lock]heldLock
	released map[proctable.Lock]bool
}

type heldLock struct {
	path  string
	since time.Time // zero if it has been held since the start
}

// WatchLocks must be called before the handler's first request.
func WatchLocks(processes []proctable.Process) *Locks {
	l := &Locks{released: map[proctable.Lock]bool{}}
	l.set(proctable.HeldLocks(processes), time.Time{})
	return l
}

func (l *Locks) update(processes []proctable.Process) {
	if l != nil {
		l.set(proctable.HeldLocks(processes), time.Now())
	}
}

func (l *Locks) set(paths map[proctable.Lock]string, now time.Time) {
	dropIdleWAL(paths)
	if len(l.released) > maxReleased {
		clear(l.released)
	}
	held := map[proctable.Lock]heldLock{}
	for lock, path := range paths {
		held[lock] = heldLock{path, now}
	}
	for lock, old := range l.held {
		if paths[lock] == "" {
			l.released[lock] = true
		} else {
			held[lock] = old
		}
	}
	l.held = held
}

// dropIdleWAL removes the two shared locks of an open SQLite database in WAL mode, which are in nobody's way.
func dropIdleWAL(paths map[proctable.Lock]string) {
	databases := map[string]bool{}
	for _, path := range paths {
		if database, ok := strings.CutSuffix(path, "-shm"); ok {
			databases[database] = true
		}
	}
	maps.DeleteFunc(paths, func(lock proctable.Lock, path string) bool {
		return !lock.Exclusive && (databases[path] || lock.First == walOpen && lock.Last == walOpen)
	})
}

// transactionTime returns for how long a lock counts as a transaction.
func (l *Locks) transactionTime(lock proctable.Lock) time.Duration {
	within := func(first, last int64) bool { return lock.First >= first && lock.Last <= last }
	switch {
	case lock.Exclusive && (within(sqlitePending, sqlitePending+1) || within(walWriter, walOpen)):
		return forever
	case within(sqlitePending, sqliteLast), within(walWriter, walOpen), l.released[lock]: // locking_mode=EXCLUSIVE keeps the first
		return likelyTime
	}
	return unknownTime
}

// transaction returns the file of one, or "".
func (l *Locks) transaction() (path string) {
	if l == nil {
		return ""
	}
	for lock, held := range l.held {
		if limit := l.transactionTime(lock); limit == forever || time.Since(held.since) < limit {
			return held.path
		}
	}
	return ""
}

// awaited returns a file for whose lock another program is blocked, or "".
func (l *Locks) awaited(processes []proctable.Process) (path string) {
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

func (l *Locks) use(processes []proctable.Process) Cause {
	if path := l.transaction(); path != "" {
		return Cause{Lock, fmt.Sprintf("it holds a lock on %q, and may be in a transaction", path)}
	}
	if path := l.awaited(processes); path != "" {
		return Cause{Lock, fmt.Sprintf("another program waits for its lock on %q", path)}
	}
	return Cause{}
}
