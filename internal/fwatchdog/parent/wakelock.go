package parent

import (
	"context"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// wakeLock lets the sleepers of a killed weir wake one after another, and only after its other replicas have ended; see
// contract.EnvReplica. The locks last until this process exits. Where they do not work, nobody waits.
type wakeLock struct {
	own, shared int // descriptors of the replica's directory, and of its parent
}

func openWakeLock(dir string) wakeLock {
	t := wakeLock{own: openDir(dir), shared: openDir(filepath.Dir(dir))}
	_ = unix.Flock(t.shared, unix.LOCK_SH|unix.LOCK_NB)
	return t
}

func openDir(dir string) (fd int) {
	fd, _ = unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	return fd
}

// holdSharedLock makes the next weir wait for this process.
func (t wakeLock) holdSharedLock() { _ = unix.Flock(t.own, unix.LOCK_SH|unix.LOCK_NB) }

// acquire returns when every other replica has ended or waits too.
func (t wakeLock) acquire(ctx context.Context) error {
	locked := make(chan struct{})
	go func() {
		defer close(locked)
		for unix.Flock(t.shared, unix.LOCK_EX) == unix.EINTR { // this gives up the shared lock before it waits
		}
	}()
	select {
	case <-locked:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
