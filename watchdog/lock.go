package watchdog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// The lock file, for exec probes.

// LockPath returns the path of the lock file of a watchdog with this environment:
// .lock in TMPDIR, or in /tmp.
func LockPath(environ []string) string { return filepath.Join(tempDir(environ), ".lock") }

func tempDir(environ []string) string {
	dir := "/tmp"
	for _, kv := range environ {
		if v, ok := strings.CutPrefix(kv, "TMPDIR="); ok && v != "" {
			dir = v
		}
	}
	return dir
}

// Locked reports whether the lock file exists, which means that a watchdog
// accepts requests.
func Locked(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// lockInUse reports whether another running watchdog has written the lock file.
func lockInUse(f *os.File) bool {
	return errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK)
}

// reasonFileSuffix makes the name of the file that tells Probe why it fails. The lock file itself
// exists from the start, as images that test it expect.
const reasonFileSuffix = ".reason"

// maxReasonBytes limits how much of that file is printed.
const maxReasonBytes = 4 << 10

// lockFile is the state of a watchdog's lock file.
type lockFile struct {
	path     string
	suppress bool
	log      *logger

	ready atomic.Bool // the handler has been ready once

	mu        sync.Mutex
	problem   error // of the last update
	closed    bool
	file      *os.File // open while the lock file exists
	hasReason bool     // this watchdog has written the file with reasonFileSuffix
}

// removeStale removes the lock file of a watchdog that does not run any more. With it,
// exec probes would succeed too early.
func (l *lockFile) removeStale() {
	path := l.path
	if f, err := os.Open(path); err == nil {
		defer f.Close()
		if lockInUse(f) {
			return
		}
	}
	if err := os.Remove(path); err != nil && Locked(path) && !l.suppress {
		l.log.warnf("cannot remove an old lock file (%v), so exec probes always succeed: use HTTP probes, or set TMPDIR to a writable directory", err)
	}
	if path != "" {
		_ = os.Remove(path + reasonFileSuffix)
	}
}

// update writes the lock file if problem is nil. Otherwise it removes it, and leaves problem
// for Probe. It does nothing after close.
func (l *lockFile) update(problem error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.problem = problem
	if l.suppress || l.closed {
		return
	}
	l.removeFiles()
	path := l.path
	_ = os.MkdirAll(filepath.Dir(path), 0o777) // if this fails, so does OpenFile
	if reason := l.failureLocked(); reason != "" {
		if f, err := os.OpenFile(path+reasonFileSuffix, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o660); err == nil {
			fmt.Fprintln(f, reason)
			_ = f.Close()
			l.hasReason = true
		}
	}
	if problem != nil {
		return
	}
	l.log.printf("Writing lock-file to: %s", path)
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o660)
	switch {
	case err != nil:
		l.log.warnf("cannot write the lock file (%v): requests are served, and -run-healthcheck works, but probes that test the file fail; "+
			"set TMPDIR to a writable directory, or set suppress_lock=true", err)
	case lockInUse(f):
		l.log.warnf("the lock file %s belongs to another watchdog, so exec probes check that one; set another TMPDIR", path)
		l.removeReason()
		_ = f.Close()
	default:
		l.file = f
	}
}

// setReady records that the handler is ready.
func (l *lockFile) setReady() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ready.Store(true)
	if l.problem == nil {
		l.removeReason()
	}
}

// failure returns why Probe must fail, or "".
func (l *lockFile) failure() (unhealthyReason string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failureLocked()
}

func (l *lockFile) failureLocked() (unhealthyReason string) {
	switch {
	case l.closed:
		return "fwatchdog is shutting down"
	case l.problem != nil:
		return l.problem.Error()
	case !l.ready.Load():
		return "the handler has not been ready yet"
	}
	return ""
}

// close removes the lock file if this watchdog has written it.
func (l *lockFile) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.removeFiles()
}

// removeReason and removeFiles require l.mu.
func (l *lockFile) removeReason() {
	if l.hasReason {
		_ = os.Remove(l.path + reasonFileSuffix)
		l.hasReason = false
	}
}

func (l *lockFile) removeFiles() {
	l.removeReason()
	if l.file == nil {
		return
	}
	l.log.printf("Removing lock-file : %s", l.path)
	if err := os.Remove(l.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		l.log.warnf("cannot remove the lock file (%v), so exec probes still succeed", err)
	}
	_ = l.file.Close()
	l.file = nil
}
