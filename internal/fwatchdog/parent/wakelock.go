package parent

import (
	"context"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// wakeLock lets the sleepers of a killed weir wake one after another, and only after its other replicas have ended; see
// contract.EnvReplica. The locks last until this process exits. Where they do not work, nobody waits.
type wakeLock struct {
	shared int // a descriptor of the parent of the replica's directory
}

// openWakeLock also locks the replica's directory, which makes the next weir wait for this process.
func openWakeLock(dir string) wakeLock {
	_ = unix.Flock(openDir(dir), unix.LOCK_SH|unix.LOCK_NB)
	t := wakeLock{shared: openDir(filepath.Dir(dir))}
	_ = unix.Flock(t.shared, unix.LOCK_SH|unix.LOCK_NB)
	return t
}

func openDir(dir string) (fd int) {
	fd, _ = unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	return fd
}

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
