package child

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
)

// instanceDir is a private, locked directory of this weir, with a subdirectory for each replica. If a cleaner removes it,
// it gets a new name, because another user may have taken the old one. It is safe for concurrent use.
type instanceDir struct {
	parent string

	mu   sync.Mutex
	path string
	lock *os.File // nil until the directory is created
}

// create makes a new directory in parent. The caller holds mu, or is the only user.
func (d *instanceDir) create() error {
	path, lock, err := makeDirectory(d.parent)
	if err != nil {
		return err
	}
	if d.lock != nil {
		_ = d.lock.Close()
	}
	d.path, d.lock = path, lock
	return nil
}

func (d *instanceDir) isIntact() bool {
	if d.lock == nil {
		return false
	}
	dir, err := os.Lstat(d.path)
	if err != nil || !dir.IsDir() {
		return false
	}
	held, _ := d.lock.Stat()
	found, _ := os.Lstat(d.lock.Name())
	return os.SameFile(held, found)
}

// add creates a subdirectory. Remove it with removeReplicaDir.
func (d *instanceDir) add(name string) (path string, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.isIntact() {
		_ = os.MkdirAll(d.parent, 0o700) // if this fails, so does create
		if err := d.create(); err != nil {
			return "", err
		}
	}
	path = filepath.Join(d.path, name)
	return path, os.Mkdir(path, 0o700)
}

// removeReplicaDir also removes what a cleaner has left of an instanceDir. One that is in use is never empty.
func removeReplicaDir(path string) {
	_ = os.RemoveAll(path)
	_ = unix.Rmdir(filepath.Dir(path))
}

// close removes the directory, after all replicas have ended.
func (d *instanceDir) close() {
	if d.isIntact() {
		removeDirectoryAndProcesses(d.path, 0, nil)
	}
	if d.lock != nil {
		_ = d.lock.Close()
	}
}

// directoryPattern matches the temporary directories of all instances of weir.
const directoryPattern = "weir-local-*"

// lockName is a file that is locked while weir runs. Without the lock, the directory belongs to an
// instance that was killed.
const lockName = "lock"

// makeDirectory creates and locks a directory for the temporary directories of the replicas.
func makeDirectory(parent string) (dir string, lock *os.File, err error) {
	for range 10 {
		dir, err = os.MkdirTemp(parent, directoryPattern)
		if err != nil {
			return "", nil, fmt.Errorf("temporary directory for replicas: %w; set TMPDIR to a writable directory", err)
		}
		path := filepath.Join(dir, lockName)
		lock, err = os.OpenFile(path, os.O_CREATE|os.O_RDWR|os.O_EXCL, 0o600)
		if err != nil {
			continue
		}
		// Another instance that starts at the same time may have removed the directory.
		if err = unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err == nil {
			if _, err = os.Stat(path); err == nil {
				return dir, lock, nil
			}
		}
		_ = lock.Close()
	}
	return "", nil, fmt.Errorf("temporary directory for replicas: %w", err)
}
